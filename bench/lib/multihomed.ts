/** Real nodes with TLS in network namespaces, for the multi-homing benchmark and its test. */
import { fileURLToPath } from "node:url";
import type { CoordinationStatus } from "../../core/contracts/coordination.ts";
import type { PathInfo } from "../../core/contracts/peers.ts";
import { TestCluster } from "../../tests/harness/cluster.ts";
import { type NetworkNumber, TwoNetworks } from "../../tests/harness/two_networks.ts";
import { waitFor } from "../../tests/harness/wait.ts";
import type { Mixed, Role } from "../programs/multihoming.ts";
import { delay } from "./delay.ts";
import { Program } from "./program.ts";

const program = fileURLToPath(new URL("../programs/multihoming.ts", import.meta.url));

/** What a node has counted since it started. */
export interface Counts {
  /** Handlers that ran for the same call again. */
  readonly repeated: number;
  /** Members that gossip declared dead. */
  readonly dead: number;
  readonly routeChanges: number;
}

/** A running cluster in which `client` calls `server`. */
export interface Multihomed extends AsyncDisposable {
  readonly network: TwoNetworks;
  readonly nodes: Readonly<Record<string, Program>>;
}

/** Starts `server`, `client` and optionally `third`, and waits until a call succeeds. */
export async function startMultihomed(
  ids: readonly string[],
  networks: readonly NetworkNumber[],
  plugins: Role["plugins"],
): Promise<Multihomed> {
  await using stack = new AsyncDisposableStack();
  const network = stack.use(await TwoNetworks.create(ids, networks));
  const { stateDir } = stack.use(await TestCluster.create(ids.map((id) => ({ id }))));
  const seeds = ids.map((id) => ({ id, address: `${network.address(id, 0)}:7000` }));
  const nodes: Record<string, Program> = {};
  for (const id of ids) {
    const role: Role = {
      serves: id === "server",
      node: { id, stateDir, bindAddress: "0.0.0.0:7000" },
      plugins: { admin: false, "http-gateway": false, static: { seeds }, ...plugins },
    };
    const command = [Deno.execPath(), "run", "--allow-all", program, JSON.stringify(role)];
    nodes[id] = stack.use(await Program.command(network.inside(id, command)));
  }
  await waitFor("a call", () => nodes.client!.ask("echo"), () => true);
  return Object.assign(stack.move(), { network, nodes });
}

/** Makes calls until the paths between the client and the server meet a condition. */
export async function callUntil(
  { nodes: { client } }: Multihomed,
  what: string,
  holds: (paths: readonly PathInfo[]) => boolean,
): Promise<void> {
  const paths = async () => {
    await client!.ask("serial", 200);
    return await client!.ask<PathInfo[]>("paths", "server");
  };
  await waitFor(what, paths, holds, { intervalMs: 20 });
}

/** True once one path carries the links, and another is ready to. */
export function hasStandby(paths: readonly PathInfo[]): boolean {
  return ["active", "standby"].every((state) => paths.some((it) => it.state === state)) &&
    paths.every((it) => it.bandwidth !== undefined);
}

/** Returns the sums of all nodes' counts. */
export async function countsOf({ nodes }: Multihomed): Promise<Counts> {
  const all = await Promise.all(Object.values(nodes).map((it) => it.ask<Counts>("counts")));
  const sum = (key: keyof Counts): number => all.reduce((sum, it) => sum + it[key], 0);
  return { repeated: sum("repeated"), dead: sum("dead"), routeChanges: sum("routeChanges") };
}

/** Waits until Raft has three voters and a leader, and returns its term. */
export async function termOf({ nodes: { client } }: Multihomed): Promise<number> {
  const { term } = await waitFor(
    "a Raft leader",
    () => client!.ask<CoordinationStatus>("raft"),
    ({ leader, voters }) => leader !== undefined && voters.length === 3,
  );
  return term;
}

/** Cuts the first network for `ms`, one second into a load of calls and a stream. */
export async function cutUnderLoad(
  { network, nodes: { client } }: Multihomed,
  { oneWay, perSecond, ms }: { oneWay: boolean; perSecond: number; ms: number },
): Promise<Mixed> {
  const [outcome] = await Promise.all([
    client!.ask<Mixed>("mixed", { perSecond, ms: 1000 + ms }),
    delay(1000).then(() => network.cut(0, oneWay ? "server" : undefined)),
  ]);
  return outcome;
}
