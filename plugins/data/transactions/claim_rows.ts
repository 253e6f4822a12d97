/**
 * The claims of service calls' idempotency keys: sessions of an internal type, one for each key.
 *
 * A claim is committed before the handler runs, so it outlives a crash of the server. The lock of a
 * transaction would not do, because a crash frees it.
 */
import type { NodeRef } from "@mycnet/protocols/frame";
import { z } from "zod";
import {
  type CallContext,
  defineSession,
  type Policy,
  type SessionCallOptions,
  type SessionCollection,
  type Sessions,
} from "../../../core/mod.ts";
import type { ClusterClock } from "../../shared/node/cluster_clock.ts";
import { claimTypeName } from "../../shared/shards/internal_types.ts";
import { maxResultBytes } from "./key_rows.ts";

/** How long a key holds from its first call, however often it is repeated, in ms. */
const lifeMs = 24 * 3600_000;
/** The age at which a claim counts as cut off if nothing is known of its server, in ms. */
const unseenMs = 60_000;

/** Who has taken a key, and for what. */
export interface Claimant {
  /** Random, for one run of a handler. */
  readonly id: string;
  readonly node: string;
  readonly generation: number;
  /** See `ClaimRequest`. */
  readonly input: string;
  readonly client?: string | undefined;
}

/** What a handler has answered. It has no body if that was too large to keep. */
export interface StoredOutcome {
  readonly ok: boolean;
  readonly body?: Uint8Array | undefined;
}

/** The row of a key. Its handler is running, or was cut off, until it has an outcome. */
export interface ClaimRow extends Claimant {
  readonly claimedAt: number;
  readonly outcome?: StoredOutcome | undefined;
}

/** A row as a server finds it. */
export interface FoundClaim extends ClaimRow {
  /** The row's host judges this, because servers need not know each other. */
  readonly hasServerEnded: boolean;
}

/** Ends a claim. Without an outcome, the key is free again. */
export interface Settlement {
  readonly id: string;
  readonly outcome?: StoredOutcome | undefined;
}

/** One key's row. */
export interface ClaimClient {
  /** Takes the key if it is free, and returns its row either way. */
  claim(claimant: Claimant, options: SessionCallOptions): Promise<FoundClaim>;
  isClaimed(input: undefined, options: SessionCallOptions): Promise<boolean>;
  /** Does nothing unless the claim still holds the key. */
  settle(settlement: Settlement, options: SessionCallOptions): Promise<void>;
}

const name = z.string().max(1024);
const claimant = z.object({
  id: name,
  node: name,
  generation: z.number(),
  input: name,
  client: name.optional(),
});
const outcome = z.object({
  ok: z.boolean(),
  body: z.instanceof(Uint8Array).refine((it) => it.length <= maxResultBytes).optional(),
}).optional();
const row = claimant.extend({ claimedAt: z.number(), outcome });

const claimType = defineSession(claimTypeName, {
  version: 1,
  shards: 16,
  expireAfter: lifeMs,
  state: row.nullable(),
  methods: {
    claim: { input: claimant, output: row.extend({ hasServerEnded: z.boolean() }) },
    isClaimed: { input: z.void(), output: z.boolean() },
    settle: { input: z.object({ id: name, outcome }), output: z.void() },
  },
});

/** Returns the key of a row. It starts with the service, whose servers alone may use it. */
export function claimKey(service: string, method: string, key: string): string {
  return `${service}/${method}/${key}`;
}

/** Returns the client of a row. */
export function claimClient(sessions: Sessions, key: string): ClaimClient {
  return sessions.session(claimType, key);
}

/** Returns the rows of all keys. */
export function allClaims(
  sessions: Sessions,
): SessionCollection<ClaimRow | null> {
  return sessions.all(claimType);
}

/** The dependencies of {@linkcode hostClaims}. */
export interface ClaimHost {
  readonly policy: Policy;
  readonly clock: ClusterClock;
  /** Whether a process has ended. Undefined if this node has no word of it. */
  readonly hasEnded: (process: NodeRef) => boolean | undefined;
}

/** True if the process that has taken a key will store no outcome. */
export function hasServerEnded(claim: ClaimRow, { clock, hasEnded }: ClaimHost): boolean {
  const server = { id: claim.node, generation: claim.generation };
  return hasEnded(server) ?? clock.agreedTime() - claim.claimedAt >= unseenMs;
}

/** Hosts the rows until disposed. */
export function hostClaims(sessions: Sessions, claimHost: ClaimHost): AsyncDisposable {
  const { policy, clock } = claimHost;
  const demandServer = ({ caller, key }: CallContext & { readonly key: string }): void =>
    policy.demand(caller, "serve", key.split("/")[0]);
  return sessions.host(claimType, {
    create: () => null,
    claim(claimant, context) {
      demandServer(context);
      const now = clock.agreedTime();
      const isFree = context.state === null || context.state.claimedAt + lifeMs <= now;
      if (isFree) context.state = { ...claimant, claimedAt: now };
      const claim = context.state!;
      return { ...claim, hasServerEnded: hasServerEnded(claim, claimHost) };
    },
    isClaimed(_, context) {
      demandServer(context);
      return context.state !== null;
    },
    settle({ id, outcome }, context) {
      demandServer(context);
      if (context.state?.id !== id) return;
      if (outcome === undefined) context.delete();
      else context.state = { ...context.state, outcome };
    },
  });
}
