/**
 * How latent spores spread, in virtual time.
 *
 *     deno run -A bench/spores.ts [--members 10,100,1000,10000] [--json]
 *
 * The real tables and gossip, with signatures that cost nothing and are as long as real ones. Each node
 * has about eight links, a message takes 10 ms, and membership vouches for everybody. Tables hold some twenty
 * spores. Beside it stands what memberlist's push/pull sends for as many members without metadata,
 * computed from its format and its `lan` interval, before compression.
 *
 * Restarts in a large cluster cost more than shown, because real tables hold two spores for each
 * node.
 */
import { Random } from "../simulator/random.ts";
import { beatMs, type End, SimulatedCluster } from "../protocols/spore/fakes.ts";
import { pushPullMs, swimPresets } from "../protocols/swim/config.ts";
import { writeState } from "../protocols/swim/wire/messages.ts";
import { MsgpackWriter } from "../protocols/swim/wire/msgpack.ts";
import type { BenchOptions } from "./lib/options.ts";
import type { Report } from "./lib/report.ts";
import { median } from "./lib/rounds.ts";
import { runBenches } from "./lib/run.ts";

const writes = 10;

/** Measures gossip. */
export function benchSpores({ members }: BenchOptions): Promise<Report> {
  return Promise.resolve({
    bench: "spores",
    what:
      `simulated, 10 ms a hop; the median of ${writes} writes, and bytes sent by a node in a second`,
    columns: [
      { key: "nodes", title: "nodes" },
      { key: "reached", title: "at all, ms" },
      { key: "healed", title: "equal after a heal, ms" },
      { key: "churn", title: "B/s, a write a second" },
      { key: "restarts", title: "B/s, a restart a second" },
      { key: "quiet", title: "B/s, quiet" },
      { key: "pushPull", title: "B/s, push/pull" },
    ],
    rows: members.map(measure),
  });
}

function measure(nodes: number) {
  const random = new Random(nodes);
  const colony = new SimulatedCluster(nodes, random.float);
  const { members } = colony;
  colony.isAlive = () => true;
  colony.mesh(3);
  const untilEqual = () => colony.run(10 * beatMs, () => colony.agrees);
  const rateOf = (run: () => void) => {
    const { bytes, now } = colony;
    run();
    return (colony.bytes - bytes) / nodes / (colony.now.monotonicMs - now.monotonicMs) * 1000;
  };
  const took: number[] = [];
  const churn = rateOf(() => {
    for (let at = 0; at < writes; at++) {
      colony.publish(random.pick(members), { subject: `${at}`, bound: true });
      took.push(untilEqual());
      colony.run(1000 - took[at]);
    }
  });
  const quiet = rateOf(() => colony.run(15 * beatMs));

  // A node comes back with nothing, says so, and compares with each of its links.
  const restarts = rateOf(() => {
    for (let at = 0; at < writes; at++) {
      const member = random.pick(members);
      for (const { spore } of member.table.range(1)) member.table.drop("latent", spore.key);
      colony.publish(member, { kind: "node", subject: member.id });
      for (const end of member.links.flatMap((it) => [it, it.back])) {
        end.owner.gossip.handleLinkDown(end);
        end.owner.gossip.handleLinkUp(end, colony.now);
      }
      colony.run(1000);
    }
  });

  const half = new Set(members.slice(0, nodes / 2));
  const crosses = ({ owner, peer }: End) => half.has(owner) !== half.has(peer);
  colony.fate = (end) => crosses(end) ? 0 : 1;
  for (const writer of [members[0], members[nodes - 1]]) {
    for (const subject of ["both", writer.id]) colony.publish(writer, { subject });
  }
  colony.run(1000);
  // One link comes back, and all has to pass through it.
  const bridge = members.flatMap((it) => it.links).find(crosses)!;
  colony.fate = (end) => crosses(end) && end !== bridge && end !== bridge.back ? 0 : 1;
  for (const end of [bridge, bridge.back]) end.owner.gossip.handleLinkUp(end, colony.now);
  return {
    nodes,
    reached: median(took),
    healed: untilEqual(),
    churn,
    restarts,
    quiet,
    pushPull: pushPull(nodes),
  };
}

/** In each interval a member sends all states twice: when it asks, and when it is asked. */
function pushPull(nodes: number): number {
  const writer = new MsgpackWriter();
  const card = {
    ip: new Uint8Array(4),
    port: 7946,
    meta: new Uint8Array(),
    versions: [1, 5, 2, 2, 5, 5],
  };
  for (let at = 0; at < nodes; at++) {
    writeState(writer, card, new TextEncoder().encode(`n${at}`), 1, 0);
  }
  return 2 * writer.at / pushPullMs(swimPresets.lan.pushPullIntervalMs, nodes) * 1000;
}

if (import.meta.main) await runBenches([benchSpores], { takesMinutes: 1 });
