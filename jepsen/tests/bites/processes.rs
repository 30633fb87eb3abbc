//! Checks the nemeses for processes, their environment, and their clocks.

use std::collections::BTreeSet;
use std::time::{Duration, SystemTime};

use quoral_jepsen::edn::Edn;
use tokio::time::sleep;

use crate::networks::heard;
use crate::world::{Check, World, ensure, field, nemesis, number};

pub const CHECKS: [(&str, Check); 9] = [
    ("kill", |world| Box::pin(kill(world))),
    ("pause", |world| Box::pin(pause(world))),
    ("restart", |world| Box::pin(restart(world))),
    ("region", |world| Box::pin(region(world))),
    ("open-files", |world| Box::pin(open_files(world))),
    ("log-pipe", |world| Box::pin(log_pipe(world))),
    ("clock", |world| Box::pin(clock(world))),
    ("clock-day", |world| Box::pin(clock_day(world))),
    ("clock-start", |world| Box::pin(clock_start(world))),
];

async fn kill(world: &mut World) -> Result<(), String> {
    let mut kill = nemesis("kill");
    for _ in 0..3 {
        let hit = world.begin(&mut kill).await?;
        for node in 0..world.cluster.len() {
            let answers = world.ask(node, "/time").await.is_ok();
            ensure(answers != world.hit(&hit).contains(&node), || {
                format!("n{}: {answers} at {hit:?}", node + 1)
            })?;
        }
        world.end(&mut kill).await?;
    }
    Ok(())
}

/// Goes on until it has seen each way to lose a region that this cluster allows.
async fn region(world: &mut World) -> Result<(), String> {
    let mut region = nemesis("region");
    let nodes = world.cluster.len();
    let mut needs_kill = true;
    let mut needs_cut = world.cluster.network().is_some();
    while needs_kill || needs_cut {
        let hit = world.begin(&mut region).await?;
        let lost = world.hit(&hit);
        let is_in_region =
            |node: &usize| field(&hit, "region") == Some(&Edn::keyword(world.cluster.nodes()[*node].zone));
        ensure(!lost.is_empty() && (0..nodes).filter(is_in_region).eq(lost.clone()), || format!("{hit:?}"))?;
        if field(&hit, "how") == Some(&Edn::keyword("killed")) {
            needs_kill = false;
            for node in 0..nodes {
                let answers = world.ask(node, "/time").await.is_ok();
                ensure(answers != lost.contains(&node), || format!("n{}: {answers} at {hit:?}", node + 1))?;
            }
        } else {
            needs_cut = false;
            let during = heard(world).await?;
            for (to, from) in (0..nodes).flat_map(|to| (0..nodes).map(move |from| (to, from))) {
                let is_same_side = lost.contains(&to) == lost.contains(&from);
                ensure(during[to][from] == is_same_side, || {
                    format!("n{} to n{} at {hit:?}", from + 1, to + 1)
                })?;
            }
        }
        world.end(&mut region).await?;
    }
    let after = heard(world).await?;
    ensure(after.iter().flatten().all(|heard| *heard), || format!("afterwards: {after:?}"))
}

async fn pause(world: &mut World) -> Result<(), String> {
    let mut pause = nemesis("pause");
    let hit = world.begin(&mut pause).await?;
    for node in 0..world.cluster.len() {
        let said = world.ask(node, "/time").await;
        let silent = said.as_ref().is_err_and(|why| why.contains("no answer"));
        ensure(silent == world.hit(&hit).contains(&node), || format!("n{}: {said:?} at {hit:?}", node + 1))?;
    }
    world.end(&mut pause).await.map(drop)
}

async fn restart(world: &mut World) -> Result<(), String> {
    let before = world.pids();
    let mut restart = nemesis("restart");
    let hit = world.begin(&mut restart).await?;
    world.end(&mut restart).await?;
    let after = world.pids();
    for node in 0..world.cluster.len() {
        let other = before[node] != after[node];
        ensure(other == world.hit(&hit).contains(&node), || format!("n{}: {hit:?}", node + 1))?;
    }
    Ok(())
}

/// Asks a node until its answer is right. Returns the last answer as an error if it never is.
async fn until(
    world: &World,
    node: usize,
    page: &str,
    is_right: impl Fn(&str) -> bool,
) -> Result<(), String> {
    let mut said = String::new();
    for _ in 0..25 {
        said = world.ask(node, page).await.unwrap_or_else(|why| why);
        if is_right(&said) {
            return Ok(());
        }
        sleep(Duration::from_millis(200)).await;
    }
    Err(format!("n{} said {said:?}", node + 1))
}

async fn open_files(world: &mut World) -> Result<(), String> {
    let mut crowd = nemesis("open-files");
    let hit = world.begin(&mut crowd).await?;
    let nodes = world.hit(&hit);
    // It takes long to be sure that a node does not answer. So only one of the affected nodes is asked.
    for node in (0..world.cluster.len()).filter(|node| !nodes.contains(node) || *node == nodes[0]) {
        until(world, node, "/time", |said| said.contains("no answer") == nodes.contains(&node))
            .await
            .map_err(|said| format!("{said} at {hit:?}"))?;
    }
    world.end(&mut crowd).await.map(drop)
}

async fn log_pipe(world: &mut World) -> Result<(), String> {
    let mut log = nemesis("log-pipe");
    let mut seen = BTreeSet::new();
    for _ in 0..30 {
        let hit = world.begin(&mut log).await?;
        world.wait_ready().await?;
        let Some(Edn::Keyword(kind)) = field(&hit, "log").cloned() else { return Err(format!("{hit:?}")) };
        let expected = match kind.as_str() {
            "reader-hangs" => "no answer",
            "full-disk" => "os error 28",
            _ => "os error 32",
        };
        if seen.insert(kind) {
            for node in world.hit(&hit) {
                until(world, node, "/log", |said| said.contains(expected))
                    .await
                    .map_err(|said| format!("{said} at {hit:?}"))?;
            }
        }
        let healed = world.end(&mut log).await?;
        ensure(!world.hit(&healed).is_empty(), || format!("no node has a good log again after {hit:?}"))?;
        for node in world.hit(&healed) {
            world.ask(node, "/log").await?;
        }
        if seen.len() == 3 {
            return Ok(());
        }
    }
    Err(format!("only {seen:?} were drawn"))
}

/// How far a node's clock is ahead of the true time, in milliseconds.
async fn offset(world: &World, node: usize) -> Result<i64, String> {
    let said: i64 = world.ask(node, "/time").await?.parse().map_err(|_| "no number")?;
    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).map_err(|error| error.to_string())?;
    Ok(said - i64::try_from(now.as_millis()).map_err(|error| error.to_string())?)
}

async fn clock(world: &mut World) -> Result<(), String> {
    const ABOUT: i64 = 50;
    let mut clock = nemesis("clock");
    let mut seen = BTreeSet::new();
    for _ in 0..40 {
        let hit = world.begin(&mut clock).await?;
        let Some(Edn::Keyword(kind)) = field(&hit, "clock").cloned() else { return Err(format!("{hit:?}")) };
        let nodes = world.hit(&hit);
        let by = number(&hit, "ms");
        // Small errors can't be distinguished from delays of the request.
        let clear = by.abs() > 4 * ABOUT || number(&hit, "thousandths").abs() > 120;
        if clear && seen.insert(kind.clone()) {
            for node in 0..world.cluster.len() {
                let mut offsets = Vec::new();
                for _ in 0..20 {
                    offsets.push(offset(world, node).await?);
                    sleep(Duration::from_millis(40)).await;
                }
                let near = |at: i64| offsets.iter().any(|offset| (offset - at).abs() < ABOUT);
                let far = offsets.iter().map(|offset| offset.abs()).max().unwrap_or(0);
                let right = match (nodes.contains(&node), kind.as_str()) {
                    (false, _) => far < ABOUT,
                    (true, "jump") => offsets.iter().all(|offset| (offset - by).abs() < ABOUT),
                    (true, "flicker") => near(by) && near(0),
                    (true, _) => offsets[19].abs() - offsets[0].abs() > ABOUT,
                };
                ensure(right, || format!("n{} at {hit:?}: {offsets:?}", node + 1))?;
            }
        }
        world.end(&mut clock).await?;
        for node in nodes {
            let left = offset(world, node).await?;
            ensure(left.abs() < ABOUT, || format!("n{} is {left} ms off after {hit:?}", node + 1))?;
        }
    }
    ensure(seen.len() == 3, || format!("only {seen:?} were drawn"))
}

/// Checks that a clock is ahead of the true time by `by` milliseconds. The request itself takes some time
/// too.
async fn is_off(world: &World, node: usize, by: i64) -> Result<(), String> {
    let offset = offset(world, node).await?;
    ensure((offset - by).abs() < 500, || format!("n{} is {offset} ms off, not {by}", node + 1))
}

async fn clock_day(world: &mut World) -> Result<(), String> {
    let mut day = nemesis("clock-day");
    let mut seen = BTreeSet::new();
    // Two of the eight variants have a chance of 4.5 % each. One seed in 5 000 misses one of them in this many draws.
    for _ in 0..200 {
        let before = world.pids();
        let hit = world.begin(&mut day).await?;
        let is_one = world.cluster.targets().now().len() == 1;
        let restarted = world.named(&hit, "restarted");
        for (node, before) in before.iter().enumerate() {
            until(world, node, "/time", |said| said.parse::<i64>().is_ok()).await?;
            is_off(world, node, 86_400_000).await?;
            let other = world.pids()[node] != *before;
            ensure(other == restarted.contains(&node), || format!("n{}: {hit:?}", node + 1))?;
        }
        let healed = world.end(&mut day).await?;
        ensure(world.cluster.targets().now().len() > 1, || "clients still use one node only".into())?;
        for node in 0..world.cluster.len() {
            is_off(world, node, 0).await?;
        }
        seen.insert((is_one, restarted.is_empty(), world.named(&healed, "restarted").is_empty()));
        if seen.len() == 8 {
            return Ok(());
        }
    }
    Err(format!("only {seen:?} were drawn"))
}

async fn clock_start(world: &mut World) -> Result<(), String> {
    let mut start = nemesis("clock-start");
    let mut seen = BTreeSet::new();
    for _ in 0..30 {
        let before = world.pids();
        let hit = world.begin(&mut start).await?;
        world.wait_ready().await?;
        let by = number(&hit, "ms");
        ensure(by.abs() == 7_200_000, || format!("{hit:?}"))?;
        for (node, before) in before.iter().enumerate() {
            let is_hit = world.hit(&hit).contains(&node);
            is_off(world, node, if is_hit { by } else { 0 }).await?;
            ensure((world.pids()[node] != *before) == is_hit, || format!("n{}: {hit:?}", node + 1))?;
        }
        world.end(&mut start).await?;
        for node in 0..world.cluster.len() {
            is_off(world, node, 0).await?;
        }
        seen.insert(by);
        if seen.len() == 2 {
            return Ok(());
        }
    }
    Err(format!("only {seen:?} were drawn"))
}
