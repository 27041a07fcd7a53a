//! These tests disturb the links between servers with partitions, one-way cuts, loss, duplication,
//! reordering and delay.

use std::collections::{BTreeMap, BTreeSet};

use jangada::actors::{ClockKind, Order, Sandbox, SandboxOptions, Servers, run};
use jangada::raft::ServerId;

use crate::support::*;

/// TRAPS 50: a leader that is heard and hears nothing steps down.
#[test]
fn trap_50_leader_that_hears_nobody_steps_down() {
    cluster(async |sandbox| {
        let client = client_with_file(sandbox).await;
        let deaf = leader(sandbox).await;
        order(sandbox, Order::Cut { from: Servers::All, to: only(deaf) }).await;
        leader_after(sandbox, deaf).await;
        append(&client, "by another").await.unwrap();
        sleep(ms(1000)).await;
        let before = elections(sandbox);
        sleep(ms(5000)).await;
        assert_eq!(elections(sandbox), before, "the deaf server deposes nobody");
    });
}

/// TRAPS 51: a leader that hears everyone and is not heard is replaced.
#[test]
fn trap_51_leader_that_nobody_hears_is_replaced() {
    cluster(async |sandbox| {
        let client = client_with_file(sandbox).await;
        let mute = leader(sandbox).await;
        order(sandbox, Order::Cut { from: only(mute), to: Servers::All }).await;
        leader_after(sandbox, mute).await;
        append(&client, "by another").await.unwrap();
    });
}

/// TRAPS 46, 47 and 52: chains and bridges keep a leader once they have one.
#[test]
fn trap_46_47_52_partial_partitions_keep_a_stable_leader() {
    let both = |a: u64, b: u64| [(a, b), (b, a)];
    let all: Vec<(u64, u64)> =
        (1..=5).flat_map(|a| (1..=5).map(move |b| (a, b))).filter(|(a, b)| a != b).collect();
    let chain: Vec<_> = (1..=4).flat_map(|a| both(a, a + 1)).collect();
    let star: Vec<_> = (2..=5).flat_map(|a| both(1, a)).collect();
    let lonely: Vec<_> = [both(1, 2), both(1, 3), both(2, 3), both(4, 2), both(5, 3)].concat();
    let half_switch: Vec<_> =
        all.iter().copied().filter(|link| !both(1, 2).contains(link)).collect();
    let quorum_needs_a_middle = [
        ("star: only the middle one can lead", star),
        ("two servers with one neighbour each", lonely),
        ("one pair cut off from each other", half_switch),
    ];
    for (shape, links) in quorum_needs_a_middle {
        cluster(async |sandbox| {
            let client = client_with_file(sandbox).await;
            for (from, to) in all.iter().filter(|link| !links.contains(link)) {
                let from = only(ServerId(*from));
                let to = only(ServerId(*to));
                order(sandbox, Order::Cut { from, to }).await;
            }
            append(&client, shape).await.unwrap_or_else(|error| panic!("{shape}: {error}"));
            sleep(ms(3000)).await;
            let before = elections(sandbox);
            sleep(ms(10_000)).await;
            assert_eq!(elections(sandbox), before, "{shape}: leaders keep falling");
            append(&client, shape).await.unwrap_or_else(|error| panic!("{shape}: {error}"));
        });
    }
    // In a chain of five, each of the three in the middle hears two neighbours, and may lead.
    cluster(async |sandbox| {
        let client = client_with_file(sandbox).await;
        for (from, to) in all.iter().filter(|link| !chain.contains(link)) {
            let from = only(ServerId(*from));
            let to = only(ServerId(*to));
            order(sandbox, Order::Cut { from, to }).await;
        }
        append(&client, "chain").await.unwrap();
        order(sandbox, Order::Heal).await;
        assert_converges(sandbox, 5).await;
    });
}

#[test]
fn appends_apply_once_and_in_order_on_faulty_links() {
    let all = || Servers::All;
    let rules = [
        vec![Order::Loss { from: all(), to: all(), probability: 0.2 }],
        vec![Order::Duplicate { from: all(), to: all(), probability: 0.7 }],
        vec![Order::Reorder { from: all(), to: all(), probability: 0.7 }],
        vec![Order::Delay { from: all(), to: all(), latency: ms(20), jitter: ms(20) }],
        vec![
            Order::Loss { from: all(), to: all(), probability: 0.1 },
            Order::Duplicate { from: all(), to: all(), probability: 0.3 },
            Order::Reorder { from: all(), to: all(), probability: 0.3 },
            Order::Delay { from: all(), to: all(), latency: ms(5), jitter: ms(10) },
        ],
    ];
    for rules in rules {
        cluster(async |sandbox| {
            let client = client_with_file(sandbox).await;
            client.set_timeout(ms(60_000));
            for rule in rules {
                order(sandbox, rule).await;
            }
            let wanted: Vec<String> = (0..60).map(|line| line.to_string()).collect();
            for line in &wanted {
                append(&client, line).await.unwrap();
            }
            assert_eq!(lines(&client).await.unwrap(), wanted);
            order(sandbox, Order::Heal).await;
            assert_converges(sandbox, 5).await;
            assert_eq!(lines(&client).await.unwrap(), wanted);
        });
    }
}

#[test]
fn heal_restores_links_with_total_loss() {
    cluster(async |sandbox| {
        leader(sandbox).await;
        let all = || Servers::All;
        order(sandbox, Order::Loss { from: all(), to: all(), probability: 1.0 }).await;
        sleep(ms(3000)).await;
        assert_eq!(sandbox.leader(), None);
        assert_eq!(server(sandbox, ServerId(1)).await.links.len(), 4);
        order(sandbox, Order::Heal).await;
        leader(sandbox).await;
        assert_eq!(server(sandbox, ServerId(1)).await.links.len(), 0);
    });
}

#[test]
fn heals_only_the_named_link() {
    cluster(async |sandbox| {
        let one = ServerId(1);
        let two = ServerId(2);
        let three = ServerId(3);
        let cut = Order::Cut { from: only(one), to: Servers::Only(vec![two, three]) };
        order(sandbox, cut).await;
        order(sandbox, Order::HealLinks { from: only(one), to: only(two) }).await;
        let links = server(sandbox, one).await.links;
        assert_eq!(links.iter().map(|(to, _)| *to).collect::<Vec<_>>(), [three]);
    });
}

/// At once: not when the delay would be over, nor with the next heartbeat.
#[test]
fn healed_links_and_fast_servers_deliver_what_is_in_flight() {
    cluster(async |sandbox| {
        let client = client_with_file(sandbox).await;
        let first = leader(sandbox).await;
        let from = only(first);
        let late = others(5, &[first])[0];
        let minute = ms(60_000);
        let speed = |latency| Order::Speed { servers: only(late), latency };
        let delay = Order::Delay { from, to: only(late), latency: minute, jitter: ms(0) };
        for (slow, fast) in [(delay, Order::Heal), (speed(minute), speed(ms(0)))] {
            order(sandbox, slow).await;
            let entry = append(&client, "on its way").await.unwrap().index;
            order(sandbox, fast).await;
            sleep(ms(1)).await;
            assert!(server(sandbox, late).await.last_log.index >= entry);
            assert_converges(sandbox, 5).await;
        }
    });
}

/// Returns how many messages arrived behind later ones of the same link, and how many arrived
/// twice.
async fn disorder(rule: Order) -> (usize, usize) {
    let trace = tempfile::NamedTempFile::new().unwrap();
    let writer: Box<dyn std::io::Write> = Box::new(trace.reopen().unwrap());
    let options = SandboxOptions { trace: Some(writer), ..Default::default() };
    let sandbox = Sandbox::start(options).unwrap();
    let client = client_with_file(&sandbox).await;
    order(&sandbox, rule).await;
    for line in 0..50 {
        append(&client, &line.to_string()).await.unwrap();
    }
    sleep(ms(300)).await;
    sandbox.end().await;
    let mut arrived: BTreeMap<String, Vec<u64>> = BTreeMap::new();
    for line in std::fs::read_to_string(trace.path()).unwrap().lines() {
        let mut words = line.split(' ').skip(1);
        if let [Some(to), Some("<-"), Some(from), Some(number)] = [(); 4].map(|()| words.next()) {
            let number = number.trim_start_matches('#').parse().unwrap();
            arrived.entry(format!("{from} to {to}")).or_default().push(number);
        }
    }
    let mut behind = 0;
    let mut again = 0;
    for numbers in arrived.values() {
        behind += numbers.windows(2).filter(|pair| pair[1] < pair[0]).count();
        again += numbers.len() - numbers.iter().collect::<BTreeSet<_>>().len();
    }
    (behind, again)
}

#[test]
fn links_reorder_and_duplicate_only_when_ordered() {
    let all = || Servers::All;
    run(ClockKind::Virtual, async {
        let delay = Order::Delay { from: all(), to: all(), latency: ms(5), jitter: ms(30) };
        assert_eq!(disorder(delay).await, (0, 0), "a delay keeps the order");
        let (behind, again) =
            disorder(Order::Reorder { from: all(), to: all(), probability: 0.3 }).await;
        assert!(behind > 50 && again == 0, "{behind} behind later ones, {again} once more");
        let (_, again) =
            disorder(Order::Duplicate { from: all(), to: all(), probability: 0.3 }).await;
        assert!(again > 50, "{again} once more");
    })
    .unwrap();
}
