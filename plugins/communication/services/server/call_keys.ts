/**
 * Decides where the idempotency key of an incoming call is kept, and in which scope it holds.
 *
 * A key names one piece of work in the whole cluster, so the server claims it there. This node's
 * memory serves only where a repeat does no harm, or cannot reach another server.
 */
import type { Principal } from "@mycnet/protocols/identity";
import {
  CallError,
  codeOf,
  type ErrorCode,
  excessOf,
  type Policy,
  textOf,
} from "../../../../core/mod.ts";
import {
  claimsDigest,
  nestedClientDigest,
  shortDigest,
} from "../../../shared/calls/gateway_client.ts";
import { keyDigest, namesNode } from "../../../shared/calls/idempotency_key.ts";
import {
  availableClaims,
  type ClaimRequest,
  type KeyClaims,
} from "../../../shared/calls/key_claims.ts";
import {
  inputBytes,
  inputDigest,
  type KeyedRequests,
  type Refusal,
} from "../../../shared/calls/keyed.ts";
import { isRuntimeService } from "../runtime_services.ts";
import { decodeBody } from "../wire.ts";
import type { CallKey } from "./keyed_call.ts";
import type { ServedMethod } from "./served_method.ts";

/** The errors of a claim that a repeat would get too. Any other is reported as an outage. */
const lastingCodes: readonly unknown[] = ["permission_denied", "state_lost"] satisfies ErrorCode[];

/** The cluster's record of keys, with what decides whether a call uses it. */
export interface ClusterKeys {
  readonly claims: Iterable<KeyClaims>;
  readonly self: Principal;
}

/** An incoming call with a key. */
export interface KeyedCall {
  readonly method: ServedMethod;
  readonly caller: Principal;
  /** As it was sent. */
  readonly key: string;
  /** Valid only during {@linkcode CallKeys.prepare}. */
  readonly body: Uint8Array;
  readonly metadata: Readonly<Record<string, string>>;
  readonly depth: number;
}

/** The keys of the calls that this node serves. */
export class CallKeys {
  readonly #local: KeyedRequests;
  readonly #policy: Policy;
  readonly #cluster: ClusterKeys | undefined;

  /** @param cluster undefined for a layer that keeps all keys in memory. */
  constructor(local: KeyedRequests, policy: Policy, cluster: ClusterKeys | undefined) {
    this.#local = local;
    this.#policy = policy;
    this.#cluster = cluster;
  }

  /** Returns a call's key, which is not taken yet. */
  prepare(call: KeyedCall): CallKey {
    const { method, caller, metadata, depth } = call;
    const subject = `${method.service.name}/${method.name}`;
    const key = keyDigest(call.key);
    const input = canonicalInput(call.body);
    const clientClaims = claimsDigest(metadata, depth);
    const client = nestedClientDigest(metadata, depth);
    const inMemory: CallKey = {
      take: async (waiting) => {
        const request = this.#local.enter(caller.id, subject, key, input, clientClaims, client);
        return request.isFirst ? request : await request.replay(waiting);
      },
      isUsed: () => Promise.resolve(this.#local.has(caller.id, subject, key)),
    };
    if (!this.#needsClaim(method)) return inMemory;
    const claims = availableClaims(this.#cluster!.claims);
    if (claims === undefined) return namesNode(call.key) ? inMemory : refusedKey(subject);
    const scope = this.#scopeOf(caller, clientClaims !== undefined);
    return claimedKey(claims, inMemory, {
      service: method.service.name,
      method: method.name,
      key: scope === undefined ? key : `${key}.${shortDigest(scope)}`,
      input: inputDigest(input, clientClaims),
      client,
    });
  }

  /** Returns whose keys these are. Undefined for those that all trusted nodes share. */
  #scopeOf(caller: Principal, isOfClient: boolean): string | undefined {
    // A gateway has put its client's name into the key, so that it holds at every gateway.
    if (isOfClient) return "@client";
    return this.#policy.isConfined(caller) ? caller.id : undefined;
  }

  #needsClaim({ service: { name }, definition }: ServedMethod): boolean {
    if (this.#cluster === undefined || definition.idempotent || isRuntimeService(name)) {
      return false;
    }
    // Only this node calls a service that it may not offer to others.
    return this.#policy.refusal(this.#cluster.self, "serve", name) === undefined;
  }
}

/** An undecodable input is refused before its key is taken, so any bytes will do for it. */
function canonicalInput(body: Uint8Array): Uint8Array {
  if (excessOf(body) !== undefined) return new Uint8Array();
  try {
    return inputBytes(decodeBody(body));
  } catch {
    return new Uint8Array();
  }
}

/** Returns a key that is claimed in the cluster. */
function claimedKey(claims: KeyClaims, inMemory: CallKey, request: ClaimRequest): CallKey {
  const failed = (error: unknown) => claimFailure(`${request.service}/${request.method}`, error);
  // A key that was first used while this node lacked the plugins for claims is only in memory.
  return {
    async take(waiting) {
      try {
        if (await inMemory.isUsed()) return await inMemory.take(waiting);
        return await claims.claim(request, waiting);
      } catch (error) {
        return failed(error);
      }
    },
    async isUsed() {
      try {
        return await (await inMemory.isUsed() ? inMemory.isUsed() : claims.isClaimed(request));
      } catch (error) {
        const { code, message } = failed(error);
        throw new CallError(code, message);
      }
    },
  };
}

function refusedKey(subject: string): CallKey {
  const refusal: Refusal = {
    code: "plugin_missing",
    message: `the server of ${subject} cannot record an idempotencyKey in the cluster`,
    mayHaveRun: false,
    remedy: "Run the plugins `raft`, `sessions` and `transactions` in the cluster. Or name " +
      "a `node` in the call, which then remembers the key until it restarts.",
  };
  return { take: () => Promise.resolve(refusal), isUsed: () => Promise.resolve(false) };
}

function claimFailure(subject: string, error: unknown): Refusal {
  const code = lastingCodes.includes(codeOf(error)) ? codeOf(error) as ErrorCode : "unavailable";
  const message = `the idempotencyKey for ${subject} could not be recorded: ${textOf(error)}`;
  return { code, message, mayHaveRun: false };
}
