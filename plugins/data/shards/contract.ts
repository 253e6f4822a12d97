/** What the `mycnet.shards` plugin offers to the plugins that keep data in shards. It is not public. */
import { type Capability, capability, type Sessions } from "../../../core/mod.ts";
import type { DeferredPart } from "../../shared/node/deferred_part.ts";
import type { HostEngine } from "./engines/engine.ts";
import type { ShardHost } from "./hosting/shard_host.ts";
import type { OpenAnyShards } from "./requests/type_shards.ts";

/** The shard runtime of a node. */
export interface Shards {
  /** Returns the client for requests to a type's shards. */
  readonly open: OpenAnyShards;
  /** Returns the client for calls to one key of a type. */
  readonly keyClient: Sessions["session"];
  readonly hostEngine: HostEngine;
  /** Hosts types, and registers features. A client starts it on first use. */
  readonly hosting: DeferredPart<ShardHost>;
}

/** The capability token of {@linkcode Shards}. */
export const shards: Capability<Shards> = capability("mycnet.shards");
