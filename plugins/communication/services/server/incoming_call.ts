/** What the parts of a served call see of the call, its exchange and its server. */
import type { Principal } from "@mycnet/protocols/identity";
import type {
  CachedClock,
  CallError,
  Deadlines,
  Failure,
  Host,
  IncomingExchange,
  Logger,
  ParentCall,
  PeerLink,
  SchemaResult,
  SessionCall,
} from "../../../../core/mod.ts";
import type { ServedMethod } from "./served_method.ts";
import type { CallTurns } from "../sessions/call_turns.ts";
import type { MiddlewareChain } from "../middleware.ts";

/** The body of a response without a value. */
export const nothing = new Uint8Array(0);

/** An exchange as the server needs it. */
export type ServerExchange =
  & Pick<IncomingExchange, "respond" | "fail" | "item" | "grant">
  & {
    readonly link?: Pick<PeerLink, "full" | "hasRoom" | "writable" | "answerGate">;
    /** True if the handler's result is recorded even if the caller cancels. */
    readonly keeps?: boolean;
    /**
     * For an exchange that `keeps`: sends a failure to the caller without recording it as the
     * result.
     */
    part?(failure: Uint8Array): void;
    /** Tells the caller that its stream was accepted. */
    accept?(): void;
    /** Set if the answer is sent later, once its outcome is stored. It never rejects. */
    readonly sending?: Promise<void> | undefined;
  };

/** The link of a call, as far as it identifies the caller. */
export type CallerLink = Pick<PeerLink, "peer" | "tags">;

/** The part of the server that a served call uses. */
export interface ServedCallOwner<Call = never> {
  readonly host: Host;
  readonly clock: CachedClock;
  readonly deadlines: Deadlines;
  readonly chain: MiddlewareChain;
  readonly callTurns: CallTurns;
  /** The load reported in responses; undefined while the process is idle. */
  readonly loadHint: number | undefined;
  /** True if a caller's session call may wait on this node for the one before it. */
  mayWaitForTurn(caller: Principal): boolean;
  /** Returns why a call may not start, if the node is short of memory and the call is new work. */
  memoryRefusal(call: Call): Failure | undefined;
  /** Returns why the policy does not let a session call's sender use a key, if it does not. */
  keyRefusal(call: Call, key: string): string | undefined;
  /** True for a table's `update` whose sender may not `get` the record, which it would return. */
  hidesRecord(call: Call, key: string): boolean;
  /** Called when the handler has finished. `code` is set if the call failed. */
  released(call: Call, code: string | undefined): void;
  /** The handler of a stream that was released has now returned. */
  returnedLate(call: Call): void;
}

/** The state and the steps of a `ServedCall`. */
export interface IncomingCall extends ParentCall {
  readonly method: ServedMethod;
  readonly caller: Principal;
  readonly metadata: Readonly<Record<string, string>>;
  readonly log: Logger;
  readonly over: boolean;
  /** True once the handler has been called. */
  readonly started: boolean;
  /** True once the handler has made a nested call. */
  readonly hasMadeCalls: boolean;
  readonly hasFreedSlot: boolean;
  sessionCall: SessionCall | undefined;
  /** Admits a decoded call, and has a gateway's request authorized. */
  dispatch(input: unknown): void;
  /**
   * Runs the middleware and the handler.
   * @param parsed the input, if it is parsed already. A default may differ at each parse.
   */
  proceed(input: unknown, parsed?: SchemaResult<unknown>): void;
  /** Answers, and releases the call. */
  respond(body: Uint8Array): void;
  /** Answers with a failure unless the call is over, and releases it. */
  fail(failure: Failure): void;
  /** Like `fail`, for a thrown value. */
  threw(error: unknown): void;
  /** Aborts the handler's signal, its nested calls and its streams. */
  abort(reason: CallError): void;
  /** Fails the call because the drain has ended. */
  shutDown(): void;
  /** Releases the call, because its handler has finished. */
  finish(): void;
  /** Frees the call's slot, although its handler may go on. */
  freeSlot(): void;
}
