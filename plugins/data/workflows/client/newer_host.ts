/**
 * Keeps a start of a new version, or a new signal, from timing out during a rolling deploy.
 *
 * The run's shard must first move to a host with the new code. The move waits for the running
 * steps, which may take longer than a request's timeout. So such a request is repeated with a
 * longer one.
 */
import {
  codeOf,
  partsOf,
  type SessionCallOptions,
  statedReason,
  type WorkflowDefinition,
} from "../../../../core/mod.ts";
import { requestMs } from "../../shards/requests/engine_client.ts";

/**
 * The timeout while a shard waits to move, in ms. Running steps cannot delay a move for this long.
 */
const moveMs = 6 * 60_000;
/** The timeout that covers the handover itself, during which refusals give no reason, in ms. */
const handoverMs = 2000;

/**
 * Returns a number that is higher for newer code. Its integer part is the highest version, and its
 * fraction grows with the signals and replies of that version: version 2 with three of them is
 * 2.75.
 */
export function codeVersionOf(definitions: readonly WorkflowDefinition[]): number {
  const [latest] = definitions.map((it) => it.workflow).sort((a, b) => b.version - a.version);
  if (latest === undefined) return 0;
  const names = Object.keys(latest.signals ?? {}).length + Object.keys(latest.replies ?? {}).length;
  return latest.version + names / (names + 1);
}

/**
 * Sends a request, and repeats it once after a timeout. A request without an idempotency key is
 * repeated only if it cannot have run.
 */
export async function outlastMove<T>(
  idempotencyKey: string | undefined,
  send: (options: SessionCallOptions) => Promise<T>,
): Promise<T> {
  try {
    return await send({ idempotencyKey, timeout: requestMs });
  } catch (firstError) {
    if (!isTimeout(firstError)) throw firstError;
    const mayRunTwice = idempotencyKey === undefined &&
      partsOf(firstError, "mayHaveRun").mayHaveRun;
    if (mayRunTwice) throw firstError;
    if (statedReason(firstError) === "awaits_newer_host") {
      return await send({ idempotencyKey, timeout: moveMs });
    }
    // The first timeout may have fallen into the handover. If this fails too, it was an outage.
    return await send({ idempotencyKey, timeout: handoverMs }).catch((error) => {
      throw isTimeout(error) ? firstError : error;
    });
  }
}

function isTimeout(error: unknown): boolean {
  const code = codeOf(error);
  return code === "unavailable" || code === "deadline_exceeded";
}
