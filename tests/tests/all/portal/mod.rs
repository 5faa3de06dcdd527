//! Tests the web portal over HTTP, against a real cluster.

mod auditor;
mod browser;
mod console;
mod drills;
mod dropped;
mod forward_auth;
pub(crate) mod help_desk;
mod home;
mod joiners;
mod languages;
mod lists;
mod names;
mod new_user;
mod openid;
mod password_policy;
mod refusals;
mod requests;
mod robustness;
mod routine;
mod rush;
mod setup;
mod users;

use std::net::SocketAddr;

use client::RequestIds;
use portal::config::{Application, Brand};
use portal::{Config, CookieKeys, Portal};
use tests::cast::{APP, OTP};
use tests::{Cluster, Person};
use tokio::net::TcpListener;
use tokio::task::JoinHandle;

use browser::{Browser, Page};

/// Never contacted: it is only a redirect target.
const APPLICATION: &str = "http://localhost/app/";

/// One portal instance. All instances share a cookie key.
struct Instance {
    address: SocketAddr,
    ids: RequestIds,
    task: JoinHandle<()>,
}

impl Instance {
    async fn start(cluster: &Cluster) -> Self {
        let nodes = portal::config::connect(&cluster.profile_path(), Some("web-1"), None).unwrap();
        Self::start_with(cluster, nodes).await
    }

    async fn start_with(cluster: &Cluster, nodes: portal::Cluster) -> Self {
        Self::with_brand(cluster, nodes, Brand::default()).await
    }

    async fn with_brand(cluster: &Cluster, nodes: portal::Cluster, brand: Brand) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let ids = nodes.request_ids().clone();
        let keys = CookieKeys::parse(&"ab".repeat(32)).unwrap();
        let mut config = Config::new(address, "http://localhost".parse().unwrap(), nodes, keys);
        config.brand = brand;
        config.applications.push(Application {
            id: "online".to_owned(),
            name: Brand::default().name,
            url: APPLICATION.parse().unwrap(),
            scope: "online-functions".to_owned(),
        });
        // Nobody registers `unknown`.
        config.apis = Vec::from(
            ["payments", "unknown"].map(|id| portal::config::ProtectedApi {
                id: id.to_owned(),
                api: id.to_owned(),
            }),
        );
        let portal = Portal::new(config).unwrap();
        let task = tokio::spawn(portal.serve(listener, std::future::pending()));
        let instance = Self { address, ids, task };
        instance.follow_clock(cluster).await;
        instance
    }

    async fn follow_clock(&self, cluster: &Cluster) {
        self.ids.set_cluster_time(cluster.now().await.0);
    }
}

impl Drop for Instance {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// A cluster in its first test session, and a portal.
struct Site {
    cluster: Cluster,
    portal: Instance,
}

impl Site {
    async fn start() -> Self {
        Box::pin(Self::on(Cluster::start().await)).await
    }

    /// Like `start`, with one node in each centre.
    async fn pair() -> Self {
        Box::pin(Self::on(Cluster::pair().await)).await
    }

    async fn on(cluster: Cluster) -> Self {
        cluster.serves_at("2023-06-10 18:00").await;
        let portal = Instance::start(&cluster).await;
        Self { cluster, portal }
    }

    async fn end(self) {
        drop(self.portal);
        self.cluster.end().await;
    }

    fn browser(&self) -> Browser {
        Browser::new(self.portal.address)
    }

    /// The next code of the person's app. Waiting for it moves the simulated clock.
    async fn code(&self, person: &Person) -> String {
        let code = self.cluster.app_code(person, APP).await;
        self.portal.follow_clock(&self.cluster).await;
        code
    }

    /// Submits user id and password, and returns the page that asks for the code.
    async fn begin_login(&self, browser: &Browser, person: &Person, password: &str) -> Page {
        self.portal.follow_clock(&self.cluster).await;
        let option = person.otp_option();
        let base = if option.starts_with("dms") {
            "/dms"
        } else {
            ""
        };
        let form = browser.get(&format!("{base}/login?option={option}")).await;
        browser
            .submit(&form, &[("user_id", person.id), ("password", password)])
            .await
    }

    async fn finish_login(&self, browser: &Browser, form: &Page, person: &Person) -> Page {
        let code = self.code(person).await;
        browser
            .submit(form, &[("step", "login"), ("code", &code)])
            .await
    }

    /// A new browser in which the person is logged in with an app's code.
    async fn logged_in(&self, person: &Person) -> Browser {
        let browser = self.browser();
        let form = self.begin_login(&browser, person, OTP).await;
        self.finish_login(&browser, &form, person)
            .await
            .assert_has("/logout\"");
        browser
    }
}
