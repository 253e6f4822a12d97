import assert from "node:assert/strict";
import fc from "fast-check";
import { seeded } from "../../tests/doubles/protocols/common.ts";
import {
  answersShardProbe,
  decodeCopyWrites,
  decodeShardMessages,
  encodeCopyWrites,
  encodeHostBatch,
  encodeShardMessages,
  isAheadOfCopy,
  nextShardMembers,
  rankHostsEvenly,
  rankHostsInTurn,
  ShardCopy,
  ShardLeader,
  shardOfKey,
  shardProbe,
  splitHostBatch,
  takeoverRank,
  wantedHosts,
  withFailureDomains,
} from "./mod.ts";

/**
 * Runs four copies over a network that loses, repeats and reorders, with crashes, takeovers and
 * changes of members. With `disk`, crashes of one node also lose its latest writes. It throws if two copies commit different entries, if a new primary lacks a
 * committed one, or if a replaced primary confirms a read after its successor has committed.
 */
function run(seed: number, Leader = ShardLeader, disk?: "verified" | "trusted"): number {
  const random = seeded(seed);
  const pick = (all) => all[Math.floor(random() * all.length)];
  const nodes = [..."abcd"].map((node, at) => {
    const copy = new ShardCopy(0);
    copy.replace(at + 1, 1, 0, 0);
    const disk = [encodeCopyWrites(1, [copy.takeWrite()])];
    copy.handleWritten();
    return { node, copy, disk, writing: [], reads: [], leader: undefined, primary: "" } as never;
  }) as Record<string, never>[];
  const member = ({ node, copy }) => ({ node, copy: copy.id });
  let record = { epoch: 0, members: nodes.slice(0, 3).map(member) };
  const network = [];
  const proposals = [];
  const committed = [];
  let committedEpoch = 0;
  let values = 0;
  const send = (from, to, message) => network.push([from, to, encodeShardMessages([message])]);
  const isCurrent = (it) => it.leader?.epoch === record.epoch;
  // The faulty disk never holds the only copy.
  const stays = (node) => (disk && node === "b") || random() < 0.85;
  const lead = (it, { epoch, members }) => {
    if (epoch === record.epoch) {
      assert.ok(it.copy.log.last >= committed.length, "a member lacks committed entries");
    }
    it.leader = new Leader(it.copy, epoch, 1);
    it.adopted = undefined;
    it.leader.setMinCopies(1);
    it.leader.setBackups(members.slice(1));
  };
  const steps = {
    append: (it) => it.leader?.append(Uint8Array.of(++values >> 8, values)),
    read: (it) => it.leader && it.reads.push([it.leader, it.leader.nextRound(), committedEpoch]),
    tick: (it) => it.leader?.handleTick(),
    sync(it) {
      if (it.writing.length === 0) return;
      it.disk.push(it.writing.shift());
      it.copy.handleWritten();
    },
    deliver() {
      if (network.length === 0) return;
      const at = random() < 0.8 ? 0 : Math.floor(random() * network.length);
      const [from, to, bytes] = random() < 0.05 ? network[at] : network.splice(at, 1)[0];
      if (random() < 0.05) return;
      const it = nodes.find(({ node }) => node === to);
      const [message] = decodeShardMessages(bytes);
      if (message.kind === "ack") it.leader?.handleAck(from, message);
      else if (answersShardProbe(message)) {
        const other = it.probing?.members.find(({ copy }) => copy === message.copy);
        if (other === undefined || message.epoch !== it.probing.epoch) return;
        if (!isAheadOfCopy(message, it.copy)) lead(it, it.probing);
        it.probing = undefined;
      } else if (message.kind === "reject") {
        assert.notEqual(it.leader?.handleReject(from, message), "behind");
      } else {
        if (message.epoch > it.copy.epoch) it.leader = it.probing = undefined;
        const reject = it.copy.handleAppend(message);
        if (reject) send(to, from, reject);
        else it.primary = from;
      }
    },
    crash(it) {
      Object.assign(it, { copy: new ShardCopy(0), writing: [], leader: undefined });
      it.probing = undefined;
      if (disk && it.node === "a") it.disk.length = Math.ceil(it.disk.length * (1 - random() / 2));
      for (const write of it.disk.flatMap(decodeCopyWrites)) it.copy.replay(write);
      it.copy.promise(record.epoch);
    },
    takeOver(it) {
      if (!record.members.some(({ node }) => node === it.node)) return;
      const isSure = it.copy.isVerified || disk !== "verified";
      const backups = record.members.filter(({ node }) =>
        node !== it.node && (!isSure || stays(node))
      );
      record = { epoch: record.epoch + 1, members: [member(it), ...backups] };
      if (isSure) return lead(it, record);
      it.leader = undefined;
      it.probing = record;
      for (const { node } of backups) send(it.node, node, shardProbe(0, { ...record, lineage: 1 }));
    },
    // The primary commits on while its proposal travels to the store, and the record travels back.
    proposeMembers(it) {
      it.leader?.setLearners(nodes.filter((other) => other !== it).map(({ node }) => node));
      if (!isCurrent(it) || it.adopted !== record) return;
      const backups = [...record.members.slice(1), ...it.leader.caughtUp]
        .filter(({ node }) => stays(node));
      it.leader.propose(backups);
      proposals.push({ on: record, members: [member(it), ...backups] });
    },
    storeMembers() {
      const { on, members } = proposals.shift() ?? {};
      if (on === record) record = { ...record, members };
    },
    adoptMembers(it) {
      if (!isCurrent(it) || it.adopted === record) return;
      it.adopted = record;
      it.leader.setBackups(record.members.slice(1));
    },
  };
  /** Any member may be the next primary. */
  const checkMembers = () => {
    for (const { node } of record.members) {
      const { copy } = nodes.find((it) => it.node === node);
      assert.ok(copy.durable >= committed.length, "a member lacks committed entries");
    }
  };
  const weights = {
    append: 6,
    read: 3,
    tick: 5,
    sync: 40,
    deliver: 60,
    proposeMembers: 3,
    adoptMembers: 3,
  };
  const bag = Object.keys(steps).flatMap((name) => Array(weights[name] ?? 1).fill(name));
  for (let count = 0; count < 3000; count++) {
    steps[pick(bag)](pick(nodes));
    for (const it of nodes) {
      const { copy, leader } = it;
      if (copy.hasWrite) it.writing.push(encodeCopyWrites(1, [copy.takeWrite()]));
      leader?.takeAppends(() => true, (to, message) => send(it.node, to, message));
      const ack = copy.takeAck();
      if (ack) send(it.node, it.primary, ack);
      leader?.advance();
      for (let at = Math.max(1, copy.commit - 8); at <= copy.commit; at++) {
        const entry = `${copy.log.epochAt(at)}:${copy.log.entryAt(at)}`;
        assert.equal(committed[at - 1] ??= entry, entry, "copies committed different entries");
        committedEpoch = Math.max(committedEpoch, copy.log.epochAt(at));
      }
      for (const [reader, round, epoch] of it.reads) {
        assert.ok(reader.confirmed < round || reader.epoch >= epoch, "a stale read was confirmed");
      }
    }
    if (disk === undefined) checkMembers();
  }
  return committed.length;
}

const seeds = Array.from({ length: 60 }, (_, at) => at + 1);

Deno.test("copies agree on what is committed, whatever is lost, repeated or restarted", () => {
  assert.ok(seeds.reduce((sum, seed) => sum + run(seed), 0) > 20 * seeds.length);
});

Deno.test("a primary that commits before its backups have an entry is caught", () => {
  class Hasty extends ShardLeader {
    override setBackups() {}
  }
  assert.throws(() => seeds.forEach((seed) => run(seed, Hasty)), /lacks committed|different/);
});

Deno.test("copies agree although one disk loses its latest writes, if they verify", () => {
  const total = seeds.reduce((sum, seed) => sum + run(seed, ShardLeader, "verified"), 0);
  assert.ok(total > 10 * seeds.length);
  const trusting = () => seeds.forEach((seed) => run(seed, ShardLeader, "trusted"));
  assert.throws(trusting, /lacks committed|different/);
});

Deno.test("a backup refuses a primary that was restored from an older backup", () => {
  const [restored, backup] = [1, 2].map((id) => {
    const copy = new ShardCopy(0);
    copy.replace(id, 1, 10 * id, 1);
    return copy;
  });
  const leader = new ShardLeader(restored, 2, 1);
  leader.setBackups([{ node: "b", copy: 2 }]);
  restored.skipWrites();
  const outcomes = [];
  leader.takeAppends(() => true, (node, append) => {
    outcomes.push(leader.handleReject(node, backup.handleAppend(append)!));
  });
  assert.deepEqual(outcomes, ["behind"]);
});

Deno.test("a copy refuses a primary that has an earlier epoch at its commit position", () => {
  const copy = new ShardCopy(0);
  copy.replace(2, 1, 10, 5);
  const append = { kind: "append", shard: 0, epoch: 6, lineage: 1, round: 1, commit: 11 };
  const from = (previous, previousEpoch, epochs) => {
    const entries = epochs.map(() => Uint8Array.of(1));
    return copy.handleAppend({ ...append, previous, previousEpoch, epochs, entries })?.kind;
  };
  assert.equal(from(10, 4, [6]), "reject");
  assert.equal(from(8, 4, [4, 4, 6]), "reject");
  assert.equal(from(8, 4, [4]), undefined);
  assert.equal(from(8, 4, [4, 5, 6]), undefined);
});

Deno.test("a primary ignores a refusal of its own earlier epoch", () => {
  const copyWithId = (id) => {
    const copy = new ShardCopy(0);
    copy.replace(id, 1, 10, 1);
    return copy;
  };
  const own = copyWithId(1);
  const backup = copyWithId(2);
  const appendsOf = (leader) => {
    const appends = [];
    leader.setBackups([{ node: "b", copy: 2 }]);
    own.skipWrites();
    leader.takeAppends(() => true, (_, append) => appends.push(append));
    return appends;
  };
  const [late] = appendsOf(new ShardLeader(own, 2, 1));
  const leader = new ShardLeader(own, 3, 1);
  for (const append of appendsOf(leader)) assert.equal(backup.handleAppend(append), undefined);

  const reject = backup.handleAppend(late);
  assert.equal(reject.round, 0);
  assert.equal(leader.handleReject("b", reject), undefined);
  assert.equal(leader.progressOf("b").needsSnapshot, false);
});

Deno.test("decoding arbitrary bytes throws only a TypeError", () => {
  fc.assert(fc.property(fc.nat(8), fc.uint8Array({ maxLength: 120 }), (kind, bytes) => {
    try {
      decodeShardMessages(Uint8Array.of(1, kind, ...bytes.map((it) => it % 3 ? 0 : it)));
    } catch (error) {
      assert.ok(error instanceof TypeError);
    }
  }));
});

Deno.test("a host batch keeps its logs apart, and splitting any bytes throws only a TypeError", () => {
  const logs = [
    { log: "cart", messages: [{ kind: "inquiry", shard: 1 }, { kind: "inquiry", shard: 2 }] },
    { log: "Cart@17", messages: [{ kind: "loaded", shard: 3, copy: 4, step: 5 }] },
  ];
  const batches = splitHostBatch(encodeHostBatch(logs));
  assert.deepEqual(batches.map(([log, it]) => ({ log, messages: decodeShardMessages(it) })), logs);
  fc.assert(fc.property(fc.uint8Array(), (bytes) => {
    try {
      splitHostBatch(Uint8Array.of(2, ...bytes.map((it) => it % 3 ? 0 : it)));
    } catch (error) {
      assert.ok(error instanceof TypeError);
    }
  }));
});

Deno.test("the shard of a key never changes", () => {
  assert.deepEqual(["", "ada", "bob", "größe"].map((key) => shardOfKey(key, 1024)), [
    11,
    526,
    86,
    607,
  ]);
});

const viewOf = (hosts, shard: number, states = {}, self = "n0") => ({
  self,
  ranked: rankHostsEvenly(withFailureDomains(hosts), "log", 64)[shard % 64],
  copies: 3,
  minCopies: 2,
  stateOf: (node) => states[node] ?? "up",
});
const hostsOf = (count: number, place = (_at: number) => ({})) =>
  Array.from({ length: count }, (_, at) => ({ node: `n${at}`, ...place(at) }));

/** Returns the nodes of each shard, the primary first. */
const placeEvenly = (hosts, log: string, shards: number) =>
  rankHostsEvenly(withFailureDomains(hosts), log, shards).map((ranked) =>
    wantedHosts({ ...viewOf([], 0), ranked })
  );
const countsOf = (hosts, nodes: string[]) =>
  hosts.map(({ node }) => nodes.filter((it) => it === node).length);

Deno.test("any six turns in a row give each order of three hosts once", () => {
  const hosts = hostsOf(3);
  fc.assert(fc.property(fc.nat(), (first) => {
    const orders = Array.from({ length: 6 }, (_, at) => {
      const ranked = rankHostsInTurn(hosts, first + at);
      assert.deepEqual(rankHostsInTurn(hosts.toReversed(), first + at), ranked);
      assert.deepEqual(new Set(ranked), new Set(hosts));
      return ranked.map((it) => it.node).join();
    });
    assert.equal(new Set(orders).size, 6);
  }));
});

Deno.test("the hosts' numbers of primaries differ by at most one, in any order of the hosts", () => {
  const sizes = [fc.integer({ min: 1, max: 40 }), fc.integer({ min: 1, max: 100 })];
  fc.assert(fc.property(...sizes, fc.string(), (count, shards, log) => {
    const hosts = hostsOf(count, (at) => ({ rack: `r${at % 4}` }));
    const placed = placeEvenly(hosts, log, shards);
    const primaries = countsOf(hosts, placed.map((it) => it[0]));
    assert.ok(Math.max(...primaries) - Math.min(...primaries) <= 1, `${primaries}`);
    assert.deepEqual(placeEvenly(hosts.toReversed(), log, shards), placed);
  }));
});

Deno.test("many logs spread evenly over 30 hosts, and few copies move to or from one more", () => {
  const hosts = hostsOf(30);
  const logs = Array.from({ length: 100 }, (_, at) => `type${at}`);
  for (const shards of [12, 32]) {
    const share = 3 * shards / hosts.length;
    const before = logs.map((it) => placeEvenly(hosts, it, shards));
    assert.ok(before.every((it) => Math.max(...countsOf(hosts, it.flat())) <= Math.ceil(share)));
    const primaries = countsOf(hosts, before.flat().map((it) => it[0]));
    assert.ok(Math.max(...primaries) <= 1.5 * logs.length * share / 3, `${primaries}`);
    const after = logs.flatMap((it) => placeEvenly(hostsOf(31), it, shards));
    const moved = before.flat().flatMap((nodes, at) =>
      nodes.filter((it) => !after[at].includes(it))
    );
    assert.ok(moved.length <= 2 * logs.length * share, `${moved.length} copies moved`);
  }
});

Deno.test("the even placement never changes, since all hosts must agree on it", () => {
  assert.equal(placeEvenly(hostsOf(5), "cart", 4).join(" "), "n3,n0,n2 n2,n1,n4 n4,n0,n3 n1,n4,n0");
});

Deno.test("copies are in as many datacenters and racks as possible", () => {
  fc.assert(fc.property(fc.integer({ min: 6, max: 30 }), fc.nat(1023), (count, shard) => {
    const hosts = hostsOf(count, (at) => ({ datacenter: `d${at % 2}`, rack: `r${at % 3}` }));
    const chosen = wantedHosts(viewOf(hosts, shard))
      .map((node) => hosts.find((it) => it.node === node));
    assert.equal(new Set(chosen.map((it) => it.datacenter)).size, 2);
    assert.equal(new Set(chosen.map((it) => it.datacenter + it.rack)).size, 3);
  }));
});

Deno.test("a node that reaches nobody drops no backup and takes nothing over", () => {
  const members = [0, 1, 2].map((at) => ({ node: `n${at}`, copy: at + 1 }));
  const record = { version: 1, epoch: 1, lineage: 1, members, peak: 3, shards: 1 } as never;
  const primary = viewOf(hostsOf(3), 0, { n1: "gone", n2: "gone" });
  assert.deepEqual(nextShardMembers(primary, record, members[0], members.slice(1), []), members);
  assert.equal(
    takeoverRank(viewOf(hostsOf(3), 0, { n0: "gone", n2: "gone" }, "n1"), record),
    undefined,
  );
  assert.notEqual(takeoverRank(viewOf(hostsOf(3), 0, { n0: "gone" }, "n1"), record), undefined);
});
