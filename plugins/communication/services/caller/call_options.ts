/** Validates and normalizes the options of a call. */
import { type CallOptions, parseDuration } from "../../../../core/mod.ts";
import { checkIdempotencyKey, wireKey } from "../../../shared/calls/idempotency_key.ts";
import type { CallPlan, MethodTarget } from "./attempts.ts";
import { invalid } from "../wire.ts";

type Metadata = Readonly<Record<string, string>> | undefined;

export function merged(ambient: Metadata, client: Metadata, call: Metadata): Metadata {
  if (client === undefined && ambient === undefined) return call;
  if (call === undefined && client === undefined) return ambient;
  return { ...ambient, ...client, ...call };
}

const maxAttempts = 256;
export function attemptsOf(attempts: number): number {
  if (Number.isInteger(attempts) && attempts >= 1 && attempts <= maxAttempts) return attempts;
  throw invalid(`attempts is ${attempts}; it must be an integer from 1 to ${maxAttempts}`);
}

/**
 * The options that choose a server or limit retries. For a session, its owner and the deadline
 * decide those.
 */
const routingOptions = ["node", "affinity", "fencingEpoch", "attempts", "hedge"] as const;

export function checkSessionOptions(options: CallOptions): void {
  const given = routingOptions.find((it) => (options[it] ?? false) !== false);
  if (given === undefined) return;
  throw invalid(`${given} does not apply to a session, whose calls go to the key's owner; omit it`);
}

/** Returns a call's idempotency key as it is sent. @param node the server that the call names. */
export function keyOf(
  key: string,
  { route, kind }: MethodTarget,
  node: string | undefined,
): string {
  if (kind !== "unary") {
    throw invalid(
      `${route} is of kind ${kind}; idempotencyKey is supported only for unary methods`,
    );
  }
  checkIdempotencyKey(key);
  return wireKey(key, node !== undefined);
}

export function hedgeOf(
  hedge: CallOptions["hedge"],
  { route, kind, idempotent }: MethodTarget,
): CallPlan["hedge"] {
  if (hedge === undefined || hedge === false) return undefined;
  if (!idempotent || kind !== "unary") {
    throw invalid(
      `${route} cannot be hedged: hedge requires an idempotent unary method`,
    );
  }
  return hedge === true ? "usual" : parseDuration(hedge, "hedge");
}
