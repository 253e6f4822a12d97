/**
 * `mycnet failovers`: shows the work that failed nodes held, its new owners and the takeover times.
 */
import { MycnetError } from "../../../core/mod.ts";
import type {
  FailoverStatus,
  FailoversView,
} from "../../../plugins/shared/views/failover_views.ts";
import { AdminClient, adminOptions, explainMissingPlugin } from "../../admin_client.ts";
import { type Command, defineCommand } from "../../command.ts";
import { type Cell, exitCodes, type Output, printable } from "../../output.ts";
import { formatTimeSpan } from "../../time_span.ts";

function showAll(out: Output, records: readonly FailoverStatus[]): void {
  out.table(
    ["ID", "NODE", "DETECTED", "TOOK", "PENDING", "MOVED"],
    records.map(({ id, node, isDown, detectedAt, tookMs, pending, held }): Cell[] => {
      const moved = Object.entries(held).map(([kind, count]) => `${kind}: ${count}`).join(", ");
      return [
        `${id}`,
        isDown ? ["red", `${node} (down)`] : node,
        new Date(detectedAt).toISOString(),
        moved === "" ? "-" : formatTimeSpan(tookMs),
        pending.length > 0 ? ["red", `${pending.length}`] : "0",
        moved || "nothing",
      ];
    }),
  );
}

function showOne(out: Output, record: FailoverStatus): void {
  const { reason, held, moves, pending } = record;
  showAll(out, [record]);
  out.line(`First sign: ${printable(reason)}`);
  if (moves.length + pending.length === 0) return;
  out.line();
  out.table(["KIND", "NAME", "TO", "AFTER"], [
    ...pending.map(({ kind, name }): Cell[] => [kind, name, ["red", "not taken over yet"], "-"]),
    ...moves.map(({ kind, name, count, to, tookMs }) => [
      kind,
      kind === "calls" ? `${name} (${count})` : name,
      to,
      formatTimeSpan(tookMs),
    ]),
  ]);
  const total = Object.values(held).reduce((sum, it) => sum + it, 0);
  const listed = moves.reduce((sum, it) => sum + it.count, 0);
  if (total > listed) out.note(`${total - listed} more takeovers are counted, but not listed.`);
}

function list(client: AdminClient): Promise<FailoversView> {
  const remedy = "Connect to a node that runs a coordination plugin.";
  return client.call("GET /api/v1/failovers")
    .catch(explainMissingPlugin("this node does not record failovers", remedy));
}

export const failovers: Command = defineCommand({
  summary: "Show recent node failures: what each node held, and where it went.",
  usage: ["failovers", "failovers <id|node>"],
  details:
    "With an id, it lists the takeovers of that failure. With a node, it does so for the node's latest\n" +
    "failure. Times are measured from the first sign of the failure. Planned stops are not listed.",
  options: adminOptions,
  async run(context) {
    const { out, positionals: [wanted] } = context;
    const view = await list(await AdminClient.open(context));
    const { failovers: records, unread } = view;
    if (wanted === undefined) {
      if (out.json) out.value(view);
      else if (records.length === 0) out.line("No node failures are recorded.");
      else showAll(out, records);
    } else {
      const record = records.find((it) => `${it.id}` === wanted) ??
        records.find((it) => it.node === wanted);
      if (record === undefined) {
        throw new MycnetError("not_found", `no failover has the id or node "${wanted}"`, {
          remedy: "`mycnet failovers` lists them.",
        });
      }
      if (out.json) out.value(record);
      else showOne(out, record);
    }
    if (unread.length > 0) {
      out.note(`More work may be pending. Could not read: ${printable(unread.join(", "))}.`);
    }
    return exitCodes.ok;
  },
});
