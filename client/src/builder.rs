//! The settings of a client, and how it is connected.

use std::sync::Arc;
use std::time::Duration;

use crate::client::{Client, Settings};
use crate::connection::SILENCE_LIMIT;
use crate::credentials::Credentials;
use crate::endpoint::Endpoint;
use crate::error::Error;
use crate::identity::KnownCluster;
use crate::proto::liveness::PING_TIMEOUT;
use crate::retry::{Budget, RetryPolicy};

/// Makes a [`Client`] with settings other than the defaults. It begins with [`Client::builder`].
///
/// ```no_run
/// # async fn f() -> Result<(), quoral_client::Error> {
/// use quoral_client::Client;
/// use std::time::Duration;
/// let builder = Client::builder().endpoints(["127.0.0.1:7400", "127.0.0.1:7410"]);
/// let client = builder.timeout(Duration::from_secs(2)).connect().await?;
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone)]
#[must_use = "a builder makes no client until it is connected"]
pub struct Builder {
    endpoints: Vec<String>,
    settings: Settings,
    budget: Budget,
    /// `None` gives each client that is made from a clone of this builder a memory of its own.
    known_cluster: Option<KnownCluster>,
    credentials: Credentials,
    silence_limit: Duration,
}

impl Default for Builder {
    fn default() -> Builder {
        Builder {
            endpoints: Vec::new(),
            settings: Settings {
                timeout: Duration::from_secs(5),
                retries: RetryPolicy::default(),
                routing: true,
                in_order: false,
                request_ids: true,
                streams: true,
                answer_margin: Duration::from_millis(50),
                hedge_after: Some(Duration::from_millis(75)),
            },
            budget: Budget::new(0.1, 100),
            known_cluster: None,
            credentials: Credentials::new(),
            silence_limit: SILENCE_LIMIT,
        }
    }
}

impl Builder {
    /// Adds the addresses of some nodes, as `host:port`. The client learns the addresses of the other nodes
    /// from them, and each address of a name counts as a node. With several addresses it can start while some of these nodes are down.
    pub fn endpoints(mut self, endpoints: impl IntoIterator<Item = impl Into<String>>) -> Builder {
        self.endpoints.extend(endpoints.into_iter().map(Into::into));
        self
    }

    /// How long a request may take, with all its attempts. The default is 5 seconds. A request can have a
    /// timeout of its own, for example by [`Put::timeout`](crate::Put::timeout).
    pub fn timeout(mut self, timeout: Duration) -> Builder {
        self.settings.timeout = timeout;
        self
    }

    /// How often and how soon a failed request is sent again. [`RetryPolicy::NEVER`] turns retries off.
    pub fn retries(mut self, policy: RetryPolicy) -> Builder {
        self.settings.retries = policy;
        self
    }

    /// Limits the load that retries add.
    ///
    /// `share` is the number of retries that each request adds to the budget, 0.1 by default. `burst` is the
    /// largest number that can be saved up, 100 by default.
    ///
    /// If a node dies or shuts down, each of its requests may be sent to another node once without using the budget. This does
    /// not hold if all other nodes are unreachable too.
    pub fn retry_budget(mut self, share: f64, burst: u32) -> Builder {
        self.budget = Budget::new(share, burst);
        self
    }

    /// Whether the client learns the nodes from the cluster and sends each request to a home replica of its
    /// key. This is the default. With `false` it only uses the endpoints that it was given, one after the
    /// other.
    pub fn routing(mut self, routing: bool) -> Builder {
        self.settings.routing = routing;
        self
    }

    /// How much earlier than the request's own deadline a node must answer. The default is 50 ms. The
    /// difference is never more than a quarter of the time that is left.
    ///
    /// The node's answer needs this time to reach the client before the deadline. The answer is more useful
    /// than a timeout, for example because it says whether a write was applied.
    pub fn answer_margin(mut self, margin: Duration) -> Builder {
        self.settings.answer_margin = margin;
        self
    }

    /// How long a node may be silent before a request for a key is also sent to another node. The first answer counts.
    /// The default is 75 ms, and `None` turns this off.
    ///
    /// A large request or answer is not sent again while its bytes move. If any node is 4 ms away or more, the wait grows by two
    /// round trips to the farthest one.
    ///
    /// So a node that stands still delays a request only a little. This is done for reads and for writes with a
    /// request id. It uses up the retry budget, unless the first node answers nothing at all while the second one does.
    /// If the budget is too low or no other node is healthy, the request keeps waiting for the first node. The client then
    /// checks from time to time whether a second node may be asked.
    pub fn hedge_after(mut self, silence: Option<Duration>) -> Builder {
        self.settings.hedge_after = silence;
        self
    }

    /// How long a connection may bring no byte at all, in spite of pings, before it counts as broken. The default is 900 ms, which is
    /// also the least, and the most is an hour.
    ///
    /// Raise it for a network with long queues or lost packets, on which a large message would otherwise begin again and again. A node
    /// that hangs is then noticed later, and making a connection may take half of this time.
    pub fn silence_limit(mut self, limit: Duration) -> Builder {
        self.silence_limit = limit.clamp(SILENCE_LIMIT, PING_TIMEOUT);
        self
    }

    /// Whether requests go to the first endpoint as long as it works, and to the others only when it fails.
    /// By default the nearest endpoints take turns.
    pub fn in_order(mut self, in_order: bool) -> Builder {
        self.settings.in_order = in_order;
        self
    }

    /// Whether each put and delete gets a random request id, so that it can be sent again safely when its
    /// answer was lost. This is the default. See [what a request id costs](crate#what-a-request-id-costs).
    pub fn request_ids(mut self, by_default: bool) -> Builder {
        self.settings.request_ids = by_default;
        self
    }

    /// Whether requests share one stream to each node. This is the default, because it takes much less processor time than a
    /// gRPC call for each request. A request gets a call of its own nevertheless if it has more than 16 KiB, if it belongs to a
    /// [`Session`](crate::Session), if it must not be sent twice, or if 128 requests wait on the stream already.
    ///
    /// An overloaded node refuses a call at once, but lets a request on a stream wait within its timeout. Choose `false` if you
    /// prefer the refusal, or if a proxy must see each request.
    pub fn streams(mut self, streams: bool) -> Builder {
        self.settings.streams = streams;
        self
    }

    /// Lets the client share its memory of the cluster with other clients. All of them stay in the cluster that one of them
    /// reaches first. By default each client has a memory of its own.
    pub fn known_cluster(mut self, known: KnownCluster) -> Builder {
        self.known_cluster = Some(known);
        self
    }

    /// TLS and a login, for a cluster with a key. By default the client has neither, and reads no variables.
    pub fn credentials(mut self, credentials: Credentials) -> Builder {
        self.credentials = credentials;
        self
    }

    /// Makes a client that connects when it is first used.
    ///
    /// Fails with `INVALID_ARGUMENT` if there is no endpoint or one of them is not `host:port`, or if the credentials
    /// can't be [read](Credentials::read).
    pub fn connect_lazy(self) -> Result<Client, Error> {
        let login = self.credentials.login()?;
        let mut endpoints: Vec<Arc<Endpoint>> = Vec::new();
        for name in &self.endpoints {
            let endpoint = Endpoint::new(name, true, &login)?.with_silence_limit(self.silence_limit);
            if !endpoints.iter().any(|known| known.address == endpoint.address) {
                endpoints.push(Arc::new(endpoint));
            }
        }
        if endpoints.is_empty() {
            return Err(Error::invalid("endpoints: must have at least one host:port"));
        }
        Ok(Client::new(self.settings, self.budget, self.known_cluster.unwrap_or_default(), login, endpoints))
    }

    /// Makes a client and waits until a node has answered it, for up to [`Builder::timeout`].
    pub async fn connect(self) -> Result<Client, Error> {
        let client = self.connect_lazy()?;
        if client.settings().routing {
            client.refresh().await?;
        } else {
            client.status().await?;
        }
        Ok(client)
    }
}

impl Client {
    /// A builder for a client with other settings than the defaults.
    pub fn builder() -> Builder {
        Builder::default()
    }

    /// Makes a client with the default settings, and waits until a node has answered it. `endpoints` are the
    /// addresses of some nodes, as `host:port`. Fails if one of them is invalid, or if no node answers within
    /// 5 seconds.
    pub async fn connect(endpoints: impl IntoIterator<Item = impl Into<String>>) -> Result<Client, Error> {
        Client::builder().endpoints(endpoints).connect().await
    }
}
