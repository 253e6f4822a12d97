/**
 * Lets a start of a new version, or a new signal, outlast a rolling deploy.
 *
 * Its shard must first move to a host with that code. The move waits for the running steps, which
 * may take longer than a request is tried.
 */
import {
  codeOf,
  partsOf,
  type SessionCallOptions,
  statedReason,
  type WorkflowDefinition,
} from "../../../../core/mod.ts";
import { requestMs } from "../../shards/requests/engine_client.ts";

/** Longer than running steps can put off a move, in ms. */
const moveMs = 6 * 60_000;
/** Longer than the move itself, during which the refusals have other reasons, in ms. */
const handoverMs = 2000;

/** Orders the code of a workflow's hosts: by its highest version, and then by the signals and replies of that. */
export function codeVersionOf(definitions: readonly WorkflowDefinition[]): number {
  const [latest] = definitions.map((it) => it.workflow).sort((a, b) => b.version - a.version);
  if (latest === undefined) return 0;
  const names = Object.keys(latest.signals ?? {}).length + Object.keys(latest.replies ?? {}).length;
  return latest.version + names / (names + 1);
}

/**
 * Sends a request, and once more if it has timed out: for long if its shard is about to move.
 * A request without an idempotency key is only repeated if it cannot have run.
 */
export async function outlastMove<T>(
  idempotencyKey: string | undefined,
  send: (options: SessionCallOptions) => Promise<T>,
): Promise<T> {
  try {
    return await send({ idempotencyKey, timeout: requestMs });
  } catch (first) {
    const isRepeatable = idempotencyKey !== undefined || !partsOf(first, "mayHaveRun").mayHaveRun;
    if (!isTimeout(first) || !isRepeatable) throw first;
    if (statedReason(first) === "awaits_newer_host") {
      return await send({ idempotencyKey, timeout: moveMs });
    }
    return await send({ idempotencyKey, timeout: handoverMs }).catch((error) => {
      throw isTimeout(error) ? first : error;
    });
  }
}

function isTimeout(error: unknown): boolean {
  const code = codeOf(error);
  return code === "unavailable" || code === "deadline_exceeded";
}
