/**
 * The contract of a feature, such as indexes or history, that registers with the shards of a node.
 * The README has an example.
 *
 * A feature exists at three levels, each of which creates the next:
 * 1. `ShardFeature`, once for the node. It has the handlers of the feature's requests.
 * 2. `Hosted`, which its `host` returns for each hosted type.
 * 3. `Part`, which that one's `lead` returns for each term as a shard's primary.
 */
import { MycnetError } from "../../../../core/mod.ts";
import type { RunQuery } from "../queries/query_scheduler.ts";
import type { ConfirmedCopy, RowFilter } from "../reads/copy_reader.ts";
import type { HostFacts } from "../requests/requests.ts";
import type { RequestAnswer, RequestInput } from "../requests/type_shards.ts";
import type { ShardCopy } from "../store/mod.ts";
import type { ShardType } from "../term/shard_type.ts";
import type { Primary } from "./primary.ts";

/** Who may send a request, and what the audit log says of it. */
export interface RequestRule {
  /**
   * - `operate`, the default: full nodes that may read sessions.
   * - `read`: any node that may read sessions.
   * - `host`: any node that may serve the type.
   * - `read or host`: either.
   */
  readonly access?: "operate" | "read" | "host" | "read or host";
  /** The reason in the audit log's line, for a request that reads users' data. */
  readonly reads?: string;
  /** The reason in the audit log's line, for a request that changes users' data. */
  readonly writes?: string;
  /**
   * For a read from any copy: selects the rows whose acknowledged changes the copy must have
   * applied before the handler starts. For other rows, the handler calls
   * `ConfirmedCopy.catchUp`. Default: all rows.
   */
  readonly waitsFor?: RowFilter;
  /** True if it changes nothing when its input has `dryRun`. */
  readonly hasDryRun?: boolean;
  /** True if the type's other hosts may send this input without the right to read sessions. */
  isOpenToHosts?(input: unknown): boolean;
  /** Answers for a type that the feature is not part of. Default: `invalid_argument`. */
  otherwise?(type: string): unknown;
}

/** What a handler knows of its request. */
export interface RequestContext {
  /** The id of the node that asks. */
  readonly from: string;
  /** The admin token on whose behalf it asks, or else that node. */
  readonly by: string;
  /** True if the answer stays in this process, and is not encoded. */
  readonly isDirect: boolean;
  /** Runs a long read in turn with the host's other queries. */
  readonly runQuery: RunQuery;
}

/** Handlers that answer for one shard. `Requests` declares each request as a method. */
export type ShardHandlers<Part, Requests> = {
  readonly [R in keyof Requests]: (
    part: Part,
    input: RequestInput<Requests[R]>,
    context: RequestContext,
  ) => RequestAnswer<Requests[R]> | Promise<RequestAnswer<Requests[R]>>;
};

/** What a handler gets that answers once for all the named shards of its host. */
export interface HostTarget<Part, Hosted> {
  readonly hosted: Hosted;
  readonly primaries: readonly Part[];
}

/** What a handler gets that answers from copies, which need not be primaries. */
export interface CopiesTarget<Hosted> {
  readonly type: ShardType;
  readonly hosted: Hosted;
  /** One, unless the request is for the host. */
  readonly copies: readonly ConfirmedCopy[];
}

/** The shards of one type on this node. */
export interface TypeContext<Part> {
  readonly type: ShardType;
  /** True if its rows are on a disk that has a state key. */
  readonly isEncrypted: boolean;
  /** True once this node knows the type's shards. */
  isPlaced(): boolean;
  /** Returns this node's copies, of primaries and backups. */
  copies(): ShardCopy[];
  /** Returns what `lead` has returned, for each shard of which this node is the primary. */
  primaries(): Part[];
}

/** A feature's part of a hosted type. */
export interface HostedFeature<Part> extends Partial<Disposable> {
  /**
   * Called when this node becomes a shard's primary, before the shard takes any change. It adds
   * write hooks and parts to `primary.term`, and returns what the handlers of its requests get.
   */
  lead(primary: Primary): Part;
  /** Called once the type is hosted, and whenever its placement changes. */
  review?(): void;
  /** What it adds to the answer to `inspect`. */
  readonly facts?: Partial<HostFacts>;
  /** As in a `TermPart`, for all the shards of this node. */
  readonly problem?: string | undefined;
  readonly warning?: string | undefined;
}

/** Something that the shards of a type do besides running its calls. */
export interface ShardFeature<
  Part = unknown,
  Hosted extends HostedFeature<Part> = HostedFeature<Part>,
> {
  readonly name: string;
  /** The start of the keys of its own rows, if it has any. It is part of the stored format. */
  readonly rowPrefix?: string;
  /**
   * Called when a type is hosted. Returns undefined to stay out of the type, or throws to refuse
   * it.
   */
  host(context: TypeContext<Part>): Hosted | undefined;
  /** Handlers that answer for one shard's primary, by request name. See `ShardAsker`. */
  readonly handlers?: Readonly<Record<string, Handler<Part>>>;
  /** Handlers that answer once for several primaries of this host. See `HostAsker`. */
  readonly hostHandlers?: Readonly<Record<string, Handler<HostTarget<Part, Hosted>>>>;
  /** Second handlers for those of the above requests that any in-sync copy can answer. */
  readonly copyHandlers?: Readonly<Record<string, Handler<CopiesTarget<Hosted>>>>;
  /** By request name. */
  readonly rules?: Readonly<Record<string, RequestRule>>;
}

type Handler<Target> = (target: Target, input: never, context: RequestContext) => unknown;

/** Returns the error for a request about sessions to a type that has none. */
export function holdsOwnRows(type: string): MycnetError {
  return new MycnetError("invalid_argument", `"${type}" holds the runtime's own rows`, {
    remedy: "Name a type from defineSession.",
  });
}
