/** The messages of the frame type `sessions.data`. */
import type { ErrorCode, ErrorReason } from "../../../../core/mod.ts";
import type { AdmittedQuery } from "../queries/query_admission.ts";

/** The `request` of everything that a `HostAsker` sends. The actual name is in `operation`. */
export const hostRequest = "index";
/** The request for a host's `HostFacts`. */
export const inspectRequest = "inspect";

/** The same request for some shards of a type, or one for their host. */
export interface DataRequest {
  readonly type: string;
  readonly shards: readonly number[];
  /** The generation that numbers them, if resharding has made it. */
  readonly layout?: number | undefined;
  readonly request: string;
  /** The name of a request for the host, which has one result for all its shards. */
  readonly operation?: string | undefined;
  readonly input: unknown;
  /** True if the node should answer from its copies, whichever shards it leads. */
  readonly anyCopy?: boolean | undefined;
  readonly by?: string | undefined;
  /** How long the sender waits for the answer. */
  readonly timeoutMs?: number | undefined;
  /** See `ShardsOptions.query`. */
  readonly client?: string | undefined;
}

/** A read of this node's own copies. It is a function call, so nothing is encoded. */
export interface DirectRequest extends DataRequest {
  readonly layout: number;
  readonly anyCopy: true;
  readonly timeoutMs: number;
  /** Set if it is part of a query that has passed this node's admission as a whole. */
  readonly admitted: AdmittedQuery | undefined;
}

/**
 * Returns the results of a direct request. They may be views of stored rows, so do not change them.
 */
export type ReadDirectly = (
  request: DirectRequest,
  signal: AbortSignal | undefined,
) => Promise<readonly unknown[]>;

/** The result of each shard, or the first error. */
export type DataResponse =
  | { readonly results: readonly unknown[] }
  | {
    readonly code: ErrorCode;
    readonly message: string;
    readonly remedy?: string;
    readonly reason?: ErrorReason;
  };
