/** `mycnet upgrade`: shows which nodes still need an upgrade, and finalizes it. */
import { codeOf, MycnetError } from "../../../core/mod.ts";
import type { UpgradeStatus } from "../../../plugins/shared/node/cluster_format.ts";
import { currentRelease } from "../../../plugins/shared/node/release.ts";
import { AdminClient, adminOptions } from "../../admin_client.ts";
import { type Command, defineCommand } from "../../command.ts";
import { type Cell, exitCodes, type Output, printable } from "../../output.ts";
import { type NodeRelease, withReleases } from "../../releases.ts";

const finalizeMs = 45_000;
/** Long enough for the node to give up dialling another, in ms. */
const blockersMs = 6000;
const useUpgradedNode = "Run the command on a full node that has been upgraded.";

interface ListedNode extends NodeRelease {
  readonly type: string | undefined;
  readonly state: string;
}

/** The error for a node that does not have the route. */
function explain(error: unknown): never {
  if (codeOf(error) !== "not_found") throw error;
  const message = "the connected node has no `upgrade` plugin";
  throw new MycnetError("not_found", message, { remedy: "Run the command on a full node." });
}

function nextStep(status: UpgradeStatus | Error, target: number, pending: number): string {
  if (status instanceof Error) {
    return `Whether the upgrade is finalized is unknown: ${printable(status.message)}.`;
  }
  if (status.format >= target) {
    const limit = pending > 0 ? " Older nodes can call, but do not vote or host shards." : "";
    return `Release ${target} is finalized, and cannot be rolled back.${limit}`;
  }
  const skipped = status.format < target - 1
    ? `The cluster still has the formats of release ${status.format}. A full node of release ${target} ` +
      `raises that to ${target - 1} once no older voter or host runs.\n`
    : "";
  return `Release ${target} is not finalized: ` +
    `you can roll back to release ${target - 1}, and the new formats are off.\n` +
    skipped +
    `${pending > 0 ? "After the upgrade" : "To finish"}, run \`mycnet upgrade finalize\`.`;
}

/** Lists the nodes. One that has stopped is left out, unless finalizing waits for it. */
async function listNodes(client: AdminClient): Promise<ListedNode[]> {
  const [view, { blockers }] = await Promise.all([
    client.call("GET /api/v1/cluster"),
    client.call("GET /api/v1/upgrade/blockers", { limitMs: blockersMs })
      .catch(() => ({ blockers: [] })), // The status request reports the cause.
  ]);
  const nodes = new Map<string, ListedNode>();
  for (const { id, type, state, release } of view.nodes) {
    if (state !== "left") nodes.set(id, { id, type, state, release });
  }
  for (const { node: id, release } of blockers) {
    if (release !== undefined) continue;
    nodes.set(id, { id, type: view.nodes.find((it) => it.id === id)?.type, state: "unreachable" });
  }
  const sorted = [...nodes.values()].sort((a, b) => a.id < b.id ? -1 : 1);
  return await withReleases(client, sorted, (it) => !["dead", "unreachable"].includes(it.state));
}

async function show(client: AdminClient, out: Output): Promise<void> {
  const [nodes, status] = await Promise.all([
    listNodes(client),
    // The list of nodes is useful without a quorum too.
    client.call("GET /api/v1/upgrade", { limitMs: blockersMs }).catch(explain).catch((
      error: Error,
    ) => error),
  ]);
  const target = nodes.reduce((most, it) => Math.max(most, it.release ?? 0), currentRelease);
  const pending = nodes.filter((it) => it.release !== target).map((it) => it.id);
  if (out.json) {
    const progress = status instanceof Error
      ? { error: status.message }
      : { format: status.format, finalized: status.format >= target };
    return out.value({ release: target, ...progress, pending, nodes });
  }
  const action = (release: number | undefined): Cell =>
    release === target ? "done" : ["yellow", release === undefined ? "unknown" : "needed"];
  out.table(
    ["NODE", "TYPE", "STATE", "RELEASE", "UPGRADE"],
    nodes.map((
      it,
    ) => [it.id, it.type ?? "?", it.state, `${it.release ?? "?"}`, action(it.release)]),
  );
  out.line(`Nodes on release ${target}: ${nodes.length - pending.length} of ${nodes.length}.`);
  out.line(nextStep(status, target, pending.length));
}

async function finalize(client: AdminClient, out: Output): Promise<void> {
  // An older node would finalize its own release, and report success.
  const { release } = await client.call("GET /api/v1/upgrade", { limitMs: finalizeMs }).catch(
    explain,
  );
  if (release < currentRelease) {
    const message = `the connected node runs an older release, ${release}, ` +
      `and cannot finalize release ${currentRelease}`;
    throw new MycnetError("conflict", message, { remedy: useUpgradedNode });
  }
  const status = await client.call("POST /api/v1/upgrade/finalize", { limitMs: finalizeMs })
    .catch(explain);
  if (out.json) out.value(status);
  else out.line(`Release ${status.format} is finalized, and cannot be rolled back.`);
}

export const upgrade: Command = defineCommand({
  summary: "Show which nodes still need an upgrade, or finalize it.",
  usage: ["upgrade [options]", "upgrade finalize [options]"],
  details:
    "Lists each node's release. This command installs nothing: see `mycnet rolling-restart`.\n\n" +
    "`finalize` turns on the new release's storage and wire formats, and cannot be undone. It refuses\n" +
    "while a Raft member or a host of shards runs an older release or is unreachable.",
  options: adminOptions,
  async run(context) {
    const { out, positionals: [operation] } = context;
    const client = await AdminClient.open(context);
    await (operation === undefined ? show(client, out) : finalize(client, out));
    return exitCodes.ok;
  },
});
