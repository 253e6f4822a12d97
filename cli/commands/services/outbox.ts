/** `mycnet outbox`: pending guaranteed messages and the dead letter queue. */
import { MycnetError, type RetriedLetter } from "../../../core/mod.ts";
import { AdminClient, adminOptions } from "../../admin_client.ts";
import { type Command, defineCommand } from "../../command.ts";
import { exitCodes, type Output, printable } from "../../output.ts";
import { formatTimeSpan } from "../../time_span.ts";
import type { ResultOf } from "../../../plugins/catalog/admin_api.ts";

/**
 * The number of dead letters retried in one request. Each may keep its handler busy for a while.
 */
const retryBatchSize = 20;

/** The response of the outbox route. */
type Outbox = ResultOf<"GET /api/v1/network/outbox">;

function show(
  { now, waiting, deadLetters: { count, letters }, problem }: Outbox,
  out: Output,
): void {
  const age = (since: number | undefined) =>
    since === undefined ? "" : formatTimeSpan(Math.max(0, now - since));
  if (waiting.length > 0) {
    out.table(
      ["TO", "PRIORITY", "MESSAGES", "OLDEST"],
      waiting.map((it) => [it.node, it.priority, `${it.messages}`, age(it.since)]),
    );
  } else if (problem !== undefined && count === 0) {
    out.note(`No pending messages are known, but delivery reports: ${printable(problem)}`);
  } else out.note("No guaranteed messages are pending.");
  if (count === 0) return;
  out.table(
    ["DEAD LETTER", "NAME", "NODE", "REASON", "ATTEMPTS", "AGE"],
    letters.map((it) => [
      `${it.id}`,
      printable(it.name),
      `${it.direction} ${it.node}`,
      `${it.reason}: ${printable(it.error)}`,
      `${it.attempts}`,
      age(it.since),
    ]),
  );
  if (letters.length < count) out.note(`Showing the first ${letters.length} of ${count}.`);
}

/** Parses dead letter ids. `all` expands to the listed ones. */
async function letterIds(client: AdminClient, operation: string, texts: readonly string[]) {
  if (texts.length === 1 && texts[0] === "all") {
    return (await client.call("GET /api/v1/network/outbox")).deadLetters.letters.map(({ id }) =>
      id
    );
  }
  const ids = texts.map(Number);
  if (ids.length > 0 && ids.every((id) => Number.isSafeInteger(id) && id > 0)) return ids;
  const message = `outbox ${operation}: give the numbers of dead letters, or all`;
  throw new MycnetError("usage", message);
}

async function retry(client: AdminClient, ids: readonly number[], out: Output): Promise<number> {
  const results: RetriedLetter[] = [];
  for (let at = 0; at < ids.length; at += retryBatchSize) {
    const body = { ids: ids.slice(at, at + retryBatchSize) };
    results.push(
      ...(await client.call("POST /api/v1/network/outbox/retry", { body })).results,
    );
  }
  const failed = results.filter(({ ok }) => !ok);
  if (out.json) out.value({ results });
  else {
    for (const { id, error } of failed) out.line(`${id}: ${printable(error ?? "")}`);
    out.note(`${results.length - failed.length} of ${results.length} succeeded.`);
  }
  return failed.length === 0 ? exitCodes.ok : exitCodes.failed;
}

export const outbox: Command = defineCommand({
  summary: "Show pending guaranteed messages and the dead letter queue; retry or delete.",
  usage: [
    "outbox [options]",
    "outbox list [options]",
    "outbox retry <number ...|all>",
    "outbox delete <number ...|all>",
    "outbox drop <node>",
  ],
  details:
    "A message becomes a numbered dead letter on the receiver if its handler keeps failing, or on the\n" +
    "sender if it waited too long for the receiver. `retry` handles or sends it again. `drop`\n" +
    "discards all pending messages for a node that is gone.",
  options: adminOptions,
  async run(context) {
    const { out, positionals: [operation = "list", ...rest] } = context;
    const client = await AdminClient.open(context, { actsOnNode: operation !== "list" });
    if (operation === "list") {
      const all = await client.call("GET /api/v1/network/outbox");
      if (out.json) out.value(all);
      else show(all, out);
      return exitCodes.ok;
    }
    if (operation === "retry") {
      return await retry(client, await letterIds(client, operation, rest), out);
    }
    const result = operation === "drop"
      ? await client.call("POST /api/v1/network/outbox/drop", { body: { node: rest[0] } })
      : await client.call("POST /api/v1/network/outbox/delete", {
        body: { ids: await letterIds(client, operation, rest) },
      });
    if (out.json) out.value(result);
    else out.note(`${result.count} message${result.count === 1 ? "" : "s"} deleted.`);
    return exitCodes.ok;
  },
});
