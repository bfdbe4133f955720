//! Compares the files of the watched folder with the published pictures.
//!
//! A withdrawal ends all grants for good, so a picture stays while there is any doubt:
//!
//! | the file of a picture | the picture |
//! |---|---|
//! | is in another folder than before, with the same name and content | belongs to that folder from now on |
//! | has new metadata only | stays, and the history records the hash of the new content |
//! | has new content | is withdrawn when the new content is published, unless it is absent |
//! | is missing after all files of the folder were replaced | is absent, even if another file has its name |
//! | was not seen since the folder was replaced or emptied | is *absent*: it stays until the owner withdraws it |
//! | is gone, and files of other pictures are still there | is withdrawn |
//! | is gone, and was the last picture file of a directory that was not replaced | is withdrawn |
//! | is gone together with all others | is absent |

use crate::service::sharing::identity::PictureId;
use crate::service::sharing::records::SourceFile;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The pictures whose files have moved or are absent. A picture's label is fixed, so the peer records these changes here.
#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) struct FolderHistory {
    /// The current folder of each picture whose file has moved.
    moved: BTreeMap<PictureId, u64>,
    /// These pictures stay absent also when other files appear, for example in the empty mount point.
    absent: BTreeSet<PictureId>,
    /// The current content of each file that has changed only in parts that the viewers do not get.
    edited: BTreeMap<PictureId, u64>,
}

impl FolderHistory {
    /// Returns the history in which a picture's file has this content.
    pub(super) fn with_edit(&self, picture: PictureId, content: u64) -> Self {
        let mut history = self.clone();
        history.edited.insert(picture, content);
        history
    }

    /// Returns `source` with the hash of the file's current content, if the history has recorded an edit of the file.
    pub(super) fn present(&self, picture: PictureId, source: SourceFile) -> SourceFile {
        SourceFile { content: self.edited.get(&picture).copied().unwrap_or(source.content), ..source }
    }
}

/// What the watcher knows about the content of one file.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum FileContent {
    /// The file is being written, or has just vanished. Editors remove a file for a moment while they save it.
    Changing,
    /// The file cannot be published.
    Skipped,
    /// The hash of the content.
    Read(u64),
}

/// One scan of the folder. Folders and names are hashes, as in [`SourceFile`].
pub(super) struct FolderScan<'a> {
    pub(super) folder: u64,
    pub(super) files: &'a BTreeMap<u64, FileContent>,
    /// Whether a name was seen since the directory was last replaced, mounted or emptied.
    pub(super) was_seen: &'a dyn Fn(u64) -> bool,
    /// Whether other files have taken the place of all earlier ones since the last plan.
    pub(super) is_replaced: bool,
    /// The files, as hashes of name and content, whose publication has just failed for lack of room. The plan withdraws
    /// their outdated pictures to make room, and publishes nothing while this set is not empty.
    pub(super) without_room: &'a BTreeSet<(u64, u64)>,
}

#[derive(Default, PartialEq, Eq, Debug)]
pub(super) struct FolderPlan {
    pub(super) withdraw: Vec<PictureId>,
    /// The files to publish, by the hash of their name.
    pub(super) publish: BTreeMap<u64, SourceFile>,
    /// Absent pictures, and pictures whose files did not move along with their folder.
    pub(super) without_file: Vec<PictureId>,
    pub(super) history: FolderHistory,
}

impl FolderScan<'_> {
    pub(super) fn plan(&self, pictures: &[(PictureId, SourceFile)], before: &FolderHistory) -> FolderPlan {
        let pictures: Vec<_> = pictures.iter().map(|&(id, source)| (id, before.present(id, source))).collect();
        let has_file = |source: &SourceFile| self.files.get(&source.name) == Some(&FileContent::Read(source.content));
        let matched = || pictures.iter().map(|(_, source)| source).filter(|source| has_file(source));
        let published: BTreeSet<_> = matched().map(|source| source.name).collect();
        let origins: BTreeSet<_> = matched().map(|source| source.folder).collect();
        let (mut plan, mut gone, mut is_settled) = (FolderPlan::default(), Vec::new(), true);
        for &(id, source) in &pictures {
            plan.history.edited.extend(before.edited.get_key_value(&id));
            let earlier_home = before.moved.get(&id).copied().unwrap_or(source.folder);
            let home = if has_file(&source) { self.folder } else { earlier_home };
            plan.history.moved.extend((home != source.folder).then_some((id, home)));
            let is_absent =
                (before.absent.contains(&id) || self.is_replaced && home == self.folder) && !has_file(&source);
            plan.history.absent.extend(is_absent.then_some(id));
            match self.files.get(&source.name) {
                _ if has_file(&source) => {}
                Some(FileContent::Changing) => is_settled &= home != self.folder,
                _ if home != self.folder => plan.without_file.extend(origins.contains(&source.folder).then_some(id)),
                // Another file under the same name is no new version here: all memory cards of a camera use the same
                // names.
                Some(FileContent::Read(_)) if is_absent => plan.without_file.push(id),
                Some(&FileContent::Read(content))
                    if self.without_room.contains(&(source.name, content)) || published.contains(&source.name) =>
                {
                    plan.withdraw.push(id)
                }
                Some(_) => {}
                None if is_absent => plan.without_file.push(id),
                None if (self.was_seen)(source.name) => gone.push(id),
                None => {
                    plan.history.absent.insert(id);
                    plan.without_file.push(id);
                }
            }
        }
        let is_last_file = is_settled && gone.len() == 1;
        if !published.is_empty() || is_last_file {
            plan.withdraw.extend(gone);
        } else if is_settled {
            plan.history.absent.extend(gone.clone());
            plan.without_file.extend(gone);
        }
        let new = self.files.iter().filter(|(name, _)| self.without_room.is_empty() && !published.contains(name));
        plan.publish.extend(new.filter_map(|(&name, content)| {
            let FileContent::Read(content) = *content else { return None };
            Some((name, SourceFile { folder: self.folder, name, content }))
        }));
        plan
    }
}

#[cfg(test)]
mod tests {
    use super::FileContent::{Changing, Read, Skipped};
    use super::*;

    /// Picture `n` comes from the file `n` with the content `n`, in folder 0.
    struct TestFolder {
        pictures: Vec<(PictureId, SourceFile)>,
        history: FolderHistory,
        folder: u64,
        seen: BTreeSet<u64>,
        is_replaced: bool,
        without_room: BTreeSet<(u64, u64)>,
    }

    impl TestFolder {
        fn new(pictures: u8) -> Self {
            let picture = |n: u8| (PictureId([n; 16]), SourceFile { folder: 0, name: n.into(), content: n.into() });
            let (pictures, seen) = ((1..=pictures).map(picture).collect(), (1..=pictures.into()).collect());
            TestFolder {
                pictures,
                history: FolderHistory::default(),
                folder: 0,
                seen,
                is_replaced: false,
                without_room: BTreeSet::new(),
            }
        }

        /// Carries out the plan. Returns the withdrawn pictures, the published names and the pictures without a file.
        fn scan(&mut self, files: &[(u64, FileContent)]) -> String {
            let files = &files.iter().copied().collect();
            let (is_replaced, was_seen) = (std::mem::take(&mut self.is_replaced), &|name| self.seen.contains(&name));
            let scan =
                FolderScan { folder: self.folder, files, was_seen, is_replaced, without_room: &self.without_room };
            let plan = scan.plan(&self.pictures, &self.history);
            self.pictures.retain(|(id, _)| !plan.withdraw.contains(id));
            self.pictures.extend(plan.publish.values().map(|source| (PictureId([source.content as u8; 16]), *source)));
            self.history = plan.history;
            let numbers = |ids: &[PictureId]| ids.iter().map(|id| id.0[0]).collect::<Vec<_>>();
            format!("-{:?} +{:?} ?{:?}", numbers(&plan.withdraw), plan.publish.keys(), numbers(&plan.without_file))
        }
    }

    #[test]
    fn removing_files_one_by_one_withdraws_each_picture() {
        let mut folder = TestFolder::new(2);
        assert_eq!(folder.scan(&[(1, Read(1)), (2, Changing)]), "-[] +[] ?[]");
        assert_eq!(folder.scan(&[(1, Read(1))]), "-[2] +[] ?[]");
        assert_eq!(folder.scan(&[]), "-[1] +[] ?[]");
    }

    #[test]
    fn an_unmounted_disk_withdraws_nothing_even_if_a_file_lands_in_its_place() {
        let mut folder = TestFolder::new(2);
        assert_eq!(folder.scan(&[]), "-[] +[] ?[1, 2]");
        assert_eq!(folder.scan(&[(7, Read(7))]), "-[] +[7] ?[1, 2]");
        assert_eq!(folder.scan(&[(7, Read(7))]), "-[] +[] ?[1, 2]");
        assert_eq!(folder.scan(&[(1, Read(1)), (2, Read(2)), (7, Read(7))]), "-[] +[] ?[]");
        assert_eq!(folder.scan(&[(1, Read(1)), (7, Read(7))]), "-[2] +[] ?[]");

        let mut single = TestFolder { seen: BTreeSet::new(), ..TestFolder::new(1) };
        assert_eq!(single.scan(&[]), "-[] +[] ?[1]");
    }

    #[test]
    fn another_directory_with_an_equal_name_of_a_file_withdraws_nothing() {
        let mut folder = TestFolder { is_replaced: true, ..TestFolder::new(1) };
        assert_eq!(folder.scan(&[(1, Changing)]), "-[] +[] ?[]");
        assert_eq!(folder.scan(&[(1, Read(9))]), "-[] +[1] ?[1]");
        assert_eq!(folder.scan(&[(1, Read(9))]), "-[] +[] ?[1]");
        folder.is_replaced = true;
        assert_eq!(folder.scan(&[(1, Read(1))]), "-[] +[] ?[9]");
    }

    #[test]
    fn a_moved_folder_keeps_its_pictures_and_another_folder_leaves_them_alone() {
        let mut folder = TestFolder { folder: 5, ..TestFolder::new(3) };
        assert_eq!(folder.scan(&[(1, Read(1)), (2, Read(2))]), "-[] +[] ?[3]");
        assert_eq!(folder.scan(&[(1, Read(1))]), "-[2] +[] ?[3]");
        folder.folder = 6;
        assert_eq!(folder.scan(&[(1, Read(9))]), "-[] +[1] ?[]");
        assert_eq!(folder.scan(&[(1, Read(9))]), "-[] +[] ?[]");
    }

    #[test]
    fn a_full_cluster_withdraws_only_a_picture_whose_own_successor_has_found_no_room() {
        let mut folder = TestFolder { without_room: [(2, 8)].into(), ..TestFolder::new(2) };
        assert_eq!(folder.scan(&[(1, Read(9)), (2, Read(7))]), "-[] +[] ?[]");
        assert_eq!(folder.scan(&[(1, Read(9)), (2, Read(8))]), "-[2] +[] ?[]");
    }

    #[test]
    fn only_a_complete_new_version_replaces_a_picture() {
        let mut folder = TestFolder::new(1);
        assert_eq!(folder.scan(&[(1, Skipped)]), "-[] +[] ?[]");
        assert_eq!(folder.scan(&[(1, Read(9))]), "-[] +[1] ?[]");
        assert_eq!(folder.scan(&[(1, Read(9))]), "-[1] +[] ?[]");
    }
}
