/** The common parts of `mycnet queues` and `mycnet workflows`. */
import {
  AdminClient,
  adminOptions,
  type CallArguments,
  explainMissingRoute,
} from "../admin_client.ts";
import type { CommandContext } from "../command.ts";
import { limitOf } from "./sessions/session_data.ts";
import type { JsonRoute, ResultOf } from "../../plugins/catalog/admin_api.ts";

export const listOptions = {
  ...adminOptions,
  limit: {
    type: "string",
    value: "N",
    description: "With list: the most rows. Default: 1000, or all with --json.",
  },
} as const;

export type ListContext = CommandContext<typeof listOptions>;

/** A subcommand. It gets the arguments after the queue or workflow. */
export type Subcommand<Context> = (context: Context, ...rest: string[]) => Promise<void>;

const limitMs = 20_000;

/** Calls a route of queues or workflows. */
export async function ask<Name extends JsonRoute>(
  context: ListContext,
  name: Name,
  ...input: CallArguments<Name>
): Promise<ResultOf<Name>> {
  const client = await AdminClient.open(context);
  const command = name.split("/")[3];
  return await client.withTimeout(limitMs).call(name, ...input).catch(
    explainMissingRoute(`mycnet ${command}`),
  );
}

/** Prints jobs or runs page by page, up to `--limit`. */
export async function printPages<Row>(
  context: ListContext,
  readPage: (after: string, limit: number) => Promise<{ rows: readonly Row[]; next?: string }>,
  showTable: (context: ListContext, rows: readonly Row[]) => void,
): Promise<void> {
  const { out, io } = context;
  let left = limitOf(context);
  let after = "";
  while (!io.stdout.broken) {
    const { rows, next } = await readPage(after, Math.min(left, 1000));
    if (out.json) rows.forEach((it) => out.value(it));
    else if (rows.length > 0) showTable(context, rows);
    else if (after === "") out.note("None were found.");
    if (next === undefined) return;
    left -= rows.length;
    after = next;
    if (left === 0) return out.note("There may be more. Raise --limit.");
  }
}

/** Says whether a request changed anything. One without an answer always does. */
export function printChange(
  { out }: ListContext,
  answer: { readonly changed: boolean } | undefined,
  [done, notDone]: readonly string[],
): void {
  const changed = answer?.changed ?? true;
  if (out.json) out.value({ changed });
  else out.note(changed ? done : notDone);
}
