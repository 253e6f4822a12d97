/**
 * Byte streams between nodes, for files, snapshots and other data too large for a message.
 *
 * A transfer uses a separate link if there are several, low priority and its own flow control, so
 * it takes only spare bandwidth and delays other traffic by at most one slice. It is resumable: the
 * receiver chooses the start offset. Both sides verify a CRC-32, and SHA-256 on request.
 */
import { type Capability, capability } from "../kernel/plugin.ts";
import type { Principal } from "@mycnet/protocols/identity";
import type { Priority } from "@mycnet/protocols/frame";

/** The progress of a transfer. */
export interface BulkProgress {
  /**
   * Bytes sent, including the resume offset. The receiver lags by at most its window (1.5 MiB), and
   * has received everything at the final report.
   */
  readonly bytes: number;
  /** The total size in bytes, if the sender knows it. */
  readonly total: number | undefined;
}

/** Labels of a transfer. */
export type BulkMetadata = Readonly<Record<string, string | number | boolean>>;

/** Options of a bulk transfer. */
export interface BulkOptions {
  /**
   * The total size in bytes, so that the receiver can reject a transfer that is too large. A source
   * of a different length fails with `invalid_argument`.
   */
  readonly total?: number;
  /** Labels for the receiver: at most 4 KiB as MessagePack. */
  readonly metadata?: BulkMetadata;
  /** The transfer's priority. Default `low`. */
  readonly priority?: Priority;
  /**
   * Verifies a SHA-256 hash in addition to the CRC-32. It costs each side about one second per GB.
   * Default false.
   */
  readonly sha256?: boolean;
  /** Cancels the transfer on both sides. */
  readonly signal?: AbortSignal;
  /** Called at most 10 times per second, and once at the end. Errors that it throws are logged. */
  readonly progress?: (progress: BulkProgress) => void;
}

/** The result of a completed transfer. */
export interface BulkResult {
  /** The offset from which the receiver asked to resume. */
  readonly resumedAt: number;
  /** Bytes sent, excluding those before `resumedAt`. */
  readonly bytes: number;
  /** The hex SHA-256 of the bytes sent, verified on both sides. Undefined unless requested. */
  readonly sha256: string | undefined;
}

/** An incoming transfer. */
export interface IncomingBulk {
  /** The sending node, as identified by the handshake. */
  readonly from: Principal;
  /** The handler name that the transfer was sent to. */
  readonly name: string;
  /** The total size in bytes, if the sender knows it. */
  readonly total: number | undefined;
  /** The sender's labels. */
  readonly metadata: BulkMetadata;
  /** Aborts when the sender cancels, the link is lost or this node stops. */
  readonly signal: AbortSignal;
  /**
   * Accepts the transfer from byte `offset` (default 0) as a byte stream. Chunks are at most 64 KiB
   * and belong to the reader. A BYOB reader (`getReader({ mode: "byob" })`) fills its own buffer,
   * is twice as fast and creates no garbage. A slow reader applies backpressure, and cancelling
   * ends the transfer. The stream closes once all data has arrived and been verified, or else
   * errors.
   * @throws `invalid_argument` if called twice, or if the offset is out of range.
   */
  accept(offset?: number): ReadableStream<Uint8Array<ArrayBuffer>>;
}

/** Handles a transfer. Resolve to confirm receipt, or throw to fail it with the error's code. */
export type BulkHandler = (transfer: IncomingBulk) => Promise<void>;

/**
 * Opens the data at the offset that the receiver requests. Called once. The chunks must not be
 * modified until the transfer ends.
 */
export type BulkSource = (
  offset: number,
) => ReadableStream<Uint8Array> | Promise<ReadableStream<Uint8Array>>;

/** Byte streams between nodes. */
export interface Bulk {
  /**
   * Sends a stream to a node's handler for `name`. Resolves when that handler resolves.
   * @param name 1 to 255 bytes of UTF-8.
   * @throws `unhandled`; `link_lost`, or `unavailable` if nothing was sent yet (call again to
   * resume at the receiver's offset); `deadline_exceeded` after no progress for
   * `plugins.bulk.idleTimeout`; `corrupted`; `overloaded`; `aborted`; a dial error; the handler's
   * error.
   */
  send(node: string, name: string, source: BulkSource, options?: BulkOptions): Promise<BulkResult>;
  /**
   * Registers the handler for a name until disposed. In-flight transfers continue after that.
   * @throws `duplicate_handler` if the name has one; `invalid_argument` if the name is too long.
   */
  handle(name: string, handler: BulkHandler): Disposable;
  /**
   * Stops accepting transfers. Resolves when in-flight transfers in both directions are done, or
   * after `limitMs` (default: `plugins.bulk.drainTimeout`).
   */
  pause(limitMs?: number): Promise<void>;
  /** Accepts transfers again. */
  resume(): void;
}

/** The capability token of {@linkcode Bulk}. */
export const bulk: Capability<Bulk> = capability("bulk");
