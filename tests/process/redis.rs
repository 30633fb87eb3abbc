//! The Redis front end on real nodes: what differs from Redis. The programs in `tests/redis` compare all else with a real one.

mod databases;
mod limits;
mod pipelines;
mod transactions;
mod types;

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use crate::cluster::{Cluster, Node, cli, eventually, said};

const WITHIN: Duration = Duration::from_secs(60);

/// A connection whose replies stay encoded.
pub struct Resp(pub BufReader<TcpStream>);

/// The Redis port of a node.
pub fn port_of(node: &Node) -> SocketAddr {
    SocketAddr::new(node.client.ip(), node.client.port() + 3)
}

/// The section `[redis]` of a node, to which more keys may be added.
pub fn section(node: &Node) -> String {
    format!("[redis]\nlisten = \"{}\"\n", port_of(node))
}

pub fn encode(args: &[&[u8]]) -> Vec<u8> {
    let bulks = args.iter().flat_map(|arg| [format!("${}\r\n", arg.len()).as_bytes(), arg, b"\r\n"].concat());
    format!("*{}\r\n", args.len()).bytes().chain(bulks).collect()
}

impl Resp {
    pub fn to(node: &Node) -> Resp {
        let stream = TcpStream::connect(port_of(node)).expect("the Redis port is open");
        stream.set_read_timeout(Some(WITHIN)).expect("a timeout");
        Resp(BufReader::new(stream))
    }

    pub fn send(&mut self, bytes: &[u8]) {
        self.0.get_mut().write_all(bytes).expect("the node reads");
    }

    /// The next reply in RESP2, with spaces in place of its line ends. It is empty if the connection has ended.
    pub fn reply(&mut self) -> String {
        let mut line = String::new();
        self.0.read_line(&mut line).expect("a reply");
        let mut line = line.trim_end().to_owned();
        match line.get(1..).and_then(|count| count.parse::<usize>().ok()) {
            Some(count) if line.starts_with('*') => {
                (0..count).for_each(|_| line += &format!(" {}", self.reply()))
            }
            Some(length) if line.starts_with('$') => {
                let mut bytes = vec![0; length + 2];
                self.0.read_exact(&mut bytes).expect("a whole string");
                line = String::from_utf8_lossy(&bytes[..length]).into_owned();
            }
            _ => {}
        }
        line
    }

    /// Sends commands as they are typed, separated by semicolons, in one pipeline. The replies are joined in the same way.
    pub fn ask(&mut self, commands: &str) -> String {
        self.send(format!("{}\r\n", commands.replace("; ", "\r\n")).as_bytes());
        commands.split("; ").map(|_| self.reply()).collect::<Vec<_>>().join("; ")
    }

    /// Like [`Resp::ask`], but each reply only has to begin as expected.
    #[track_caller]
    pub fn expect(&mut self, commands: &str, expected: &str) {
        self.send(format!("{}\r\n", commands.replace("; ", "\r\n")).as_bytes());
        let replies: Vec<_> = commands.split("; ").map(|_| self.reply()).collect();
        let fits = replies.len() == expected.split("; ").count()
            && replies.iter().zip(expected.split("; ")).all(|(reply, start)| reply.starts_with(start));
        assert!(fits, "{commands}\nexpected {expected}\nfound {replies:?}");
    }
}

/// Starts nodes with the front end and the keyspace `redis`. `more` has further keys of `[redis]`.
pub fn start(nodes: u16, more: &str) -> Cluster {
    let mut cluster = Cluster::made(nodes);
    cluster.nodes.iter().for_each(|node| node.configure(&(section(node) + more), &cluster.bootstrap()));
    cluster.start_all();
    Resp::to(&cluster.nodes[0])
        .expect("GET a", "-ERR there is no keyspace \"redis\": `quoral keyspace create redis");
    create(&cluster, "redis");
    cluster
}

/// Creates a `cas` keyspace, and waits until all nodes know it.
pub fn create(cluster: &Cluster, keyspace: &str) {
    let (made, _) = cli(&cluster.all_clients(), &["keyspace", "create", keyspace, "--conflicts", "cas"]);
    assert!(made.status.success(), "{}", said(&made));
    for node in &cluster.nodes {
        eventually(WITHIN, || {
            let got = said(&cli(&[node.client], &["--keyspace", keyspace, "get", "absent"]).0);
            if got.contains("no keyspace") { Err(got) } else { Ok(()) }
        });
    }
}

#[test]
fn all_nodes_serve_the_same_keys_and_scripts_and_say_when_they_cannot() {
    let mut cluster = start(3, "");
    let [mut one, mut two, mut three] = [0, 1, 2].map(|at| Resp::to(&cluster.nodes[at]));
    one.expect("SET s text EX 1000; INCR n; INCR n; RPUSH l a b", "+OK; :1; :2; :2");
    assert_eq!(two.ask("GET s; INCR n; LRANGE l 0 -1; WAIT 5 0"), "text; :3; *2 a b; :1");
    two.expect("WAIT x 0", "-ERR value is not an integer");
    assert_eq!(cli(&cluster.all_clients(), &["--keyspace", "redis", "add", "n"]).0.stdout, b"4\n");

    let hash = one.ask("SCRIPT LOAD \"return redis.call('incr', KEYS[1])\"");
    assert_eq!(three.ask(&format!("EVALSHA {hash} 1 n; DBSIZE")), ":5; :3");
    three.expect(&format!("SCRIPT FLUSH; EVALSHA {hash} 1 n"), "+OK; -NOSCRIPT");

    one.expect("WATCH gone", "+OK");
    two.expect("SET gone 1; DEL gone", "+OK; :1");
    assert_eq!(one.ask("MULTI; SET gone 2; EXEC; GET gone"), "+OK; +QUEUED; *-1; $-1");

    let masters = |client: &mut Resp, count: usize| {
        eventually(WITHIN, || {
            let nodes = client.ask("CLUSTER NODES");
            if nodes.lines().count() == count { Ok(nodes) } else { Err(nodes) }
        })
    };
    let nodes = masters(&mut one, 3);
    assert!(cluster.nodes.iter().all(|node| nodes.contains(&port_of(node).to_string())), "{nodes}");
    cluster.nodes[2].kill();
    assert!(masters(&mut one, 2).contains("8192-16383"));
    one.expect("INCR n", ":6");
    cluster.nodes[1].kill();
    masters(&mut one, 1);
    one.expect("INCR n; INCR n; MSET a 1 b 2; PING", "-NOREPLICAS; -NOREPLICAS; -NOREPLICAS; +PONG");
}

#[test]
#[ignore = "CI runs it: ./check tests"]
fn a_pipeline_keeps_the_order_of_each_key_and_a_scan_finds_each_key_once() {
    let cluster = start(1, "");
    let mut client = Resp::to(&cluster.nodes[0]);
    let (commands, replies): (Vec<_>, Vec<_>) = (1..=300)
        .map(|n| {
            (
                format!("SET k{n} {n}; INCR k{n}; INCR hot; INCR hot; GET k{n}"),
                format!("+OK; :{0}; :{1}; :{2}; {0}", n + 1, 2 * n - 1, 2 * n),
            )
        })
        .unzip();
    assert_eq!(client.ask(&(commands.join("; ") + "; DBSIZE")), replies.join("; ") + "; :301");

    let (mut cursor, mut keys, mut pages) = ("0".to_owned(), Vec::new(), 0);
    while pages == 0 || cursor != "0" {
        let reply = client.ask(&format!("SCAN {cursor} MATCH k*"));
        let words: Vec<_> = reply.split(' ').map(str::to_owned).collect();
        keys.extend_from_slice(&words[3..]);
        (cursor, pages) = (words[1].clone(), pages + 1);
    }
    keys.sort_by_key(|key| key[1..].parse::<u32>().expect("a number"));
    assert!(pages > 2 && keys.into_iter().eq((1..=300).map(|n| format!("k{n}"))));

    // A client may close its side at once, as `nc` does.
    client.send(b"FLUSHDB\r\nSET last 1\r\nKEYS *\r\n");
    client.0.get_ref().shutdown(std::net::Shutdown::Write).expect("is open");
    assert_eq!([(); 4].map(|()| client.reply()), ["+OK", "+OK", "*1 last", ""]);
}
