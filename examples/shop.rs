//! A shop of three kinds of durable actors, behind axum. Orders reserve stock, pay a provider over HTTP, and book the
//! money. No crash loses an order or pays one twice.
//!
//! `cargo run --example shop` runs three nodes and a stand-in for the provider. With `SHOP_NAME`, `SHOP_LISTEN`,
//! `SHOP_PEERS`, `SHOP_HTTP` and `SHOP_PROVIDER`, it runs one node. `DATABASE_URL` moves the states to PostgreSQL.
#![expect(clippy::print_stdout, reason = "an example shows its point")]

use axum::Router;
use axum::extract::{Path, Query, State};
use axum::http::{Request, StatusCode};
use axum::routing::{get, post};
use nodewright::actor::{Actor, ActorContext, Actors};
use nodewright::{CallError, Node, NodeHandle, start_together};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use std::{env, error::Error, io, time::Duration};
use tokio::net::TcpListener;

const TIMEOUT: Duration = Duration::from_secs(10);
const FIRST_STOCK: u64 = 1000;
const PRICE_CENTS: u64 = 450;

#[derive(Serialize, Deserialize, Clone, Copy, Default, Debug)]
enum Status {
    #[default]
    Open,
    SoldOut,
    Declined,
    Paid,
}

#[derive(Serialize, Deserialize, Default)]
struct Order {
    purchase: Option<Purchase>,
    status: Status,
}

#[derive(Serialize, Deserialize, Clone, PartialEq)]
struct Purchase {
    customer: String,
    item: String,
    count: u16,
}

#[derive(Serialize, Deserialize)]
enum OrderStep {
    Place(Purchase),
    Reserved(Purchase),
    SoldOut,
}

impl Actor for Order {
    const NAME: &str = "order";
    type Message = OrderStep;
    /// `None` if the key belongs to another purchase.
    type Answer = Option<Status>;

    async fn handle(&mut self, step: OrderStep, cx: &mut ActorContext<Self>) -> Option<Status> {
        match step {
            // The client chooses the order's key, so it can repeat its request.
            OrderStep::Place(purchase) if self.purchase.as_ref() == Some(&purchase) => {}
            OrderStep::Place(_) if self.purchase.is_some() => return None,
            OrderStep::Place(purchase) => {
                self.purchase = Some(purchase.clone());
                cx.send::<Stock>(&purchase.item.clone(), StockStep::Reserve(cx.key().into(), purchase));
            }
            OrderStep::SoldOut => self.status = Status::SoldOut,
            OrderStep::Reserved(Purchase { customer, item, count }) => {
                let cents = PRICE_CENTS * u64::from(count);
                // Each run of this stored message gives the provider the same key.
                match cx.get::<Provider>().charge(cx.effect_key("charge"), cx.key(), cents).await {
                    Ok(true) => {
                        self.status = Status::Paid;
                        cx.send::<Account>(&customer, cents);
                    }
                    Ok(false) => {
                        self.status = Status::Declined;
                        cx.send::<Stock>(&item, StockStep::Release(count));
                    }
                    // The message runs again after a pause, for up to a day.
                    Err(error) => cx.fail(error),
                }
            }
        }
        Some(self.status)
    }
}

/// The remaining stock of one item.
#[derive(Serialize, Deserialize, Debug)]
struct Stock(u64);

#[derive(Serialize, Deserialize)]
enum StockStep {
    Reserve(String, Purchase),
    Release(u16),
}

impl Actor for Stock {
    const NAME: &str = "stock";
    type Message = StockStep;
    type Answer = ();

    async fn handle(&mut self, step: StockStep, cx: &mut ActorContext<Self>) {
        match step {
            StockStep::Reserve(order, purchase) if self.0 >= purchase.count.into() => {
                self.0 -= u64::from(purchase.count);
                cx.send::<Order>(&order, OrderStep::Reserved(purchase));
            }
            StockStep::Reserve(order, _) => cx.send::<Order>(&order, OrderStep::SoldOut),
            StockStep::Release(count) => self.0 += u64::from(count),
        }
    }
}

/// The cents that a customer has spent.
#[derive(Serialize, Deserialize, Debug)]
struct Account(u64);

impl Actor for Account {
    const NAME: &str = "account";
    type Message = u64;
    type Answer = ();

    async fn handle(&mut self, cents: u64, _: &mut ActorContext<Self>) {
        self.0 += cents;
    }
}

#[derive(Clone)]
enum Provider {
    At(String),
    /// Stands for the provider in the simulator, and records each order with its key.
    #[cfg(test)]
    Fake(std::sync::mpsc::Sender<(String, String)>),
}

impl Provider {
    /// Returns whether the payment is accepted.
    async fn charge(&self, key: String, order: &str, cents: u64) -> io::Result<bool> {
        match self {
            Provider::At(address) => {
                match request(address, "POST", &format!("/charges/{key}?order={order}&cents={cents}")).await? {
                    (status @ (200..300 | 402), _) => Ok(status != 402),
                    (status, _) => Err(io::Error::other(format!("the provider answers {status}"))),
                }
            }
            #[cfg(test)]
            Provider::Fake(charges) => Ok(charges.send((order.into(), key)).is_ok()),
        }
    }
}

fn shop(name: &str, dir: &std::path::Path, provider: &Provider) -> Node {
    let orders = Actors::new(|_| Order::default()).sends_to::<Stock>().sends_to::<Account>();
    Node::new(name, 0, 8)
        .has_replicated_log(dir.join(name))
        .has_overview()
        .has_actors(durable(orders.with(provider.clone()).deadline(TIMEOUT)))
        .has_actors(durable(Actors::new(|_| Stock(FIRST_STOCK)).sends_to::<Order>()))
        .has_actors(durable(Actors::new(|_| Account(0))))
        .take()
}

fn durable<A: Actor + Serialize + DeserializeOwned>(actors: Actors<A>) -> Actors<A> {
    #[cfg(feature = "postgres")]
    use {nodewright::actor::Store, std::sync::OnceLock};
    #[cfg(feature = "postgres")]
    static STORE: OnceLock<Store> = OnceLock::new();
    match env::var("DATABASE_URL") {
        #[cfg(feature = "postgres")]
        Ok(url) => actors.durable().store(STORE.get_or_init(|| Store::postgres(&url)).clone()),
        #[cfg(not(feature = "postgres"))]
        Ok(_) => panic!("DATABASE_URL needs `--features postgres`"),
        Err(_) => actors.durable(),
    }
}

type Answer = Result<String, (StatusCode, String)>;

async fn place(State(node): State<NodeHandle>, Path(id): Path<u64>, Query(purchase): Query<Purchase>) -> Answer {
    // A key beyond its limit would fail a later step, when nobody waits for the answer.
    if purchase.count == 0 || [&purchase.item, &purchase.customer].iter().any(|it| !(1..=100).contains(&it.len())) {
        return Err((StatusCode::BAD_REQUEST, "item and customer need 1 to 100 bytes, and count at least 1".into()));
    }
    let placed = node.actors::<Order>().ask_async(&id.to_string(), OrderStep::Place(purchase), TIMEOUT);
    let status: Option<Status> = placed.await.map_err(unavailable)?;
    status.map(|it| format!("{it:?}")).ok_or((StatusCode::CONFLICT, "this id belongs to another purchase".into()))
}

async fn status(State(node): State<NodeHandle>, Path(id): Path<u64>) -> Answer {
    let order = node.actors::<Order>().state_async(&id.to_string(), TIMEOUT).await.map_err(unavailable)?;
    order.map(|it| format!("\"{:?}\"", it.status)).ok_or((StatusCode::NOT_FOUND, "unknown".into()))
}

async fn show<A: Actor + Serialize + DeserializeOwned>(
    State(node): State<NodeHandle>,
    Path(key): Path<String>,
) -> Answer {
    let state = node.actors::<A>().state_async(&key, TIMEOUT).await.map_err(unavailable)?;
    state.and_then(|it| serde_json::to_string(&it).ok()).ok_or((StatusCode::NOT_FOUND, "unknown".into()))
}

fn unavailable(error: CallError) -> (StatusCode, String) {
    (StatusCode::SERVICE_UNAVAILABLE, error.to_string())
}

fn front(node: NodeHandle) -> Router {
    Router::new()
        .route("/orders/{id}", get(status).put(place))
        .route("/stock/{item}", get(show::<Stock>))
        .route("/accounts/{customer}", get(show::<Account>))
        .with_state(node)
}

/// Serves in the background, and returns the address.
async fn serve(address: &str, app: Router) -> io::Result<String> {
    let listener = TcpListener::bind(address).await?;
    let address = listener.local_addr()?.to_string();
    tokio::spawn(axum::serve(listener, app).into_future());
    Ok(address)
}

/// Sends one HTTP request, and returns the status and the body. The client blocks, so it gets a thread of its own.
async fn request(to: &str, method: &str, path: &str) -> io::Result<(u16, String)> {
    let request =
        Request::builder().method(method).uri(format!("http://{to}{path}")).body("").map_err(io::Error::other)?;
    let config =
        ureq::Agent::config_builder().http_status_as_error(false).proxy(None).timeout_global(Some(2 * TIMEOUT));
    let client = config.build().new_agent();
    let send = move || client.run(request).and_then(|it| Ok((it.status().as_u16(), it.into_body().read_to_string()?)));
    tokio::task::spawn_blocking(send).await?.map_err(ureq::Error::into_io)
}

async fn one_node(name: &str) -> Result<(), Box<dyn Error>> {
    let mut node = shop(name, "data".as_ref(), &Provider::At(env::var("SHOP_PROVIDER")?));
    let node = node.listen(env::var("SHOP_LISTEN")?).has_peers(env::var("SHOP_PEERS")?.split(',')).start()?;
    println!("{name} serves at {}", serve(&env::var("SHOP_HTTP")?, front(node.node_handle())).await?);
    std::future::pending().await
}

async fn demo() -> Result<(), Box<dyn Error>> {
    let provider = serve("127.0.0.1:0", Router::new().route("/charges/{key}", post(async || "accepted"))).await?;
    let (dir, provider) =
        (env::temp_dir().join(format!("nodewright-shop-{}", std::process::id())), Provider::At(provider));
    let nodes = start_together(["alpha", "beta", "gamma"].map(|name| shop(name, &dir, &provider)))?;
    let at = serve("127.0.0.1:0", front(nodes[0].node_handle())).await?;
    for (id, count) in [(1, 2), (1, 2), (2, 5000)] {
        while request(&at, "PUT", &format!("/orders/{id}?customer=c1&item=tea&count={count}")).await?.0 != 200 {}
    }
    for path in ["/accounts/c1", "/orders/1", "/orders/2", "/stock/tea"] {
        while !matches!(request(&at, "GET", path).await?, (200, body) if body != "\"Open\"") {
            tokio::time::sleep(TIMEOUT / 200).await;
        }
        println!("{path}: {}", request(&at, "GET", path).await?.1);
    }
    nodes.iter().for_each(|node| node.stop());
    Ok(std::fs::remove_dir_all(dir)?)
}

fn main() -> Result<(), Box<dyn Error>> {
    env_logger::init(); // with `RUST_LOG=warn`, a node prints why a handler has failed
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(async { if let Ok(name) = env::var("SHOP_NAME") { one_node(&name).await } else { demo().await } })
}

#[test]
fn each_order_is_paid_once_under_all_faults() {
    use nodewright::sim::{FaultPlan, NodeIndex, World};
    use std::collections::BTreeSet;
    for seed in 0..2 {
        let (mut world, (charges, charged)) = (World::new(seed), std::sync::mpsc::channel());
        for name in ["alpha", "beta", "gamma"] {
            world.add_node(name, shop(name, "data".as_ref(), &Provider::Fake(charges.clone())).stack().unwrap());
        }
        let mut faults = FaultPlan::all();
        faults.disk_kept = 1.0;
        world.set_faults(faults);
        for id in 0..20 {
            let (node, purchase) =
                (world.handle(NodeIndex(id % 3)), Purchase { customer: "c1".into(), item: "tea".into(), count: 100 });
            world.spawn(async move {
                let orders = node.actors::<Order>();
                while orders.ask_async(&id.to_string(), OrderStep::Place(purchase.clone()), TIMEOUT).await.is_err() {
                    node.sleep(TIMEOUT / 20).await;
                }
            });
            world.run_for(TIMEOUT / 10);
        }
        world.heal();
        world.all().for_each(|node| world.restart(node, true));
        world.run_for(3 * TIMEOUT);
        let node = world.handle(NodeIndex(0));
        let left = world.block_on(node.actors::<Stock>().state_async("tea", TIMEOUT)).unwrap().unwrap();
        let spent = world.block_on(node.actors::<Account>().state_async("c1", TIMEOUT)).unwrap().unwrap();
        let payments = BTreeSet::from_iter(charged.try_iter());
        assert_eq!((left.0, spent.0, payments.len()), (0, FIRST_STOCK * PRICE_CENTS, 10), "seed {seed}");
    }
}
