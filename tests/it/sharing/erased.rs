//! What an owner has erased from a picture reaches no viewer.

use super::*;

#[test]
fn a_picture_and_its_cover_lose_the_colours_of_their_transparent_pixels() {
    let scene = Scene::new("erased");
    let _owner = scene.peer("owner", "");
    // Every second pixel is transparent, and has a colour of its own.
    let half_erased = |side: u32, hidden: fn(u32) -> [u8; 4]| {
        let mut picture = Cover::rgb8(side, side, vec![0; (3 * side * side) as usize]);
        picture.layout.alpha = true;
        picture.pixels = (0..side * side / 2).flat_map(|at| [hidden(at), [0, 0, 255, 255]]).flatten().collect();
        picture
    };
    for (name, side) in [("a.png", 8), ("cover.png", 100)] {
        scene.write(name, &half_erased(side, |at| [b'P', b'I', at as u8, 0]).write(Output::Fast).expect("a picture"));
    }
    let seen = |title: &str, option: &str| {
        scene.ok(&format!("owner view {title} {option} --out seen-{title}"));
        Cover::read(&scene.read(format!("seen-{title}")), &Default::default(), false).expect("a picture").pixels
    };
    for (title, option) in [("plain", ""), ("whole", "--keep-metadata")] {
        let publish = format!("owner publish a.png --title {title} {option}");
        scene.ok(&publish);
        assert_eq!(seen(title, ""), half_erased(8, |_| [0; 4]).pixels);
        scene.expect(&publish, 0, "was published before");
    }
    scene.ok("owner publish a.png --title covered --cover cover.png");
    assert!(seen("covered", "--cover").as_chunks::<8>().0.iter().all(|pair| pair[..4] == [0; 4]));
}
