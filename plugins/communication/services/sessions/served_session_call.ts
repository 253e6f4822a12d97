/**
 * The owner's first steps for an incoming session call, before middleware and the handler.
 *
 * It decodes the call, and compares the schema of a table's caller with the host's (table_call.ts).
 * A pipelined call then waits for the _turn_ of the caller's previous call to end (call_turns.ts).
 */
import {
  type AnyTable,
  type Failure,
  outOfTurn,
  serveOnStack,
  type SessionCall,
  stateVersionOf,
} from "../../../../core/mod.ts";
import { inputBytes } from "../../../shared/calls/keyed.ts";
import { fingerprintOf } from "../../../shared/records/fingerprint.ts";
import { isFromGateway } from "../authorization/call_check.ts";
import type { IncomingCall, ServedCallOwner } from "../server/incoming_call.ts";
import type { CallTurn } from "./call_turns.ts";
import { decodeSessionCall, isSessionCall } from "./session_wire.ts";

/** Asks a table's caller to repeat the call with a description of its fields. */
const fieldsRequest: Failure = {
  code: "unavailable",
  message: "the host has another schema, and needs the caller's fields",
  mayHaveRun: false,
  details: { needsFields: true },
};

/** The session's part of one incoming call. */
export class ServedSessionCall {
  readonly #call: IncomingCall;
  readonly #owner: ServedCallOwner;
  /** See `SessionCallContext.sentInput`. */
  sentInput: Uint8Array | undefined;
  /** See `SessionCallContext.unparsedInput`. */
  unparsedInput: unknown;
  /** The turn of a session call, while the caller's next call may wait for it. */
  #turn: CallTurn | undefined;
  #hasTurnEnded = false;
  /** True once a pipelined call has been allowed to run. */
  hasRunAhead = false;
  /** True if the caller's records have another schema, so that the handler parses the input. */
  hasOtherSchema = false;

  constructor(call: IncomingCall, owner: ServedCallOwner) {
    this.#call = call;
    this.#owner = owner;
  }

  /** Decodes the call, and dispatches it in its turn. */
  run(body: Uint8Array): void {
    const decoded = isSessionCall(body) ? decodeSessionCall(body) : undefined;
    if (decoded === undefined) {
      const message = isSessionCall(body)
        ? "the session call is malformed"
        : `${this.#call.method.service.name} is a session type, so a call needs a key: use ` +
          "node.session(definition, key), and upgrade gateways that do not support sessions";
      return this.#call.fail({ code: "invalid_argument", message, mayHaveRun: false });
    }
    const { input } = decoded;
    const call = isFromGateway(this.#call) ? withHostsSchema(decoded.call) : decoded.call;
    this.#call.sessionCall = call;
    if (call.stateVersion !== undefined || call.otherKeys !== undefined) {
      const message = this.#checkTableCall(call);
      if (message) return this.#call.fail({ code: "invalid_argument", message, mayHaveRun: false });
      if (this.#lacksFields(call)) return this.#call.fail(fieldsRequest);
    }
    const predecessor = this.#owner.callTurns.predecessorOf(call);
    if (predecessor === undefined) {
      this.#takeTurn(call, input);
    } else if (this.#owner.mayWaitForTurn(this.#call.caller)) {
      predecessor.then(() => serveOnStack(this.#call, () => this.#takeTurn(call, input)));
    } else {
      this.#call.threw(outOfTurn());
    }
    if (this.#hasTurnEnded) return;
    const { admission, name } = this.#call.method;
    if (admission?.isPipelined(name, call)) this.#turn = this.#owner.callTurns.begin(call);
  }

  /** Sets `hasOtherSchema` for a table's call. Returns why the call cannot be served, if so. */
  #checkTableCall(
    { stateVersion, otherKeys, transaction, tableCaller }: SessionCall,
  ): string | undefined {
    const { name, definition } = this.#call.method;
    const hostVersion = stateVersionOf(definition);
    const hasOtherLayout = hostVersion !== undefined &&
      (stateVersion ?? hostVersion) !== hostVersion;
    this.hasOtherSchema = hasOtherLayout ||
      (hostVersion !== undefined && tableCaller?.mask !== undefined);
    // `authorize` takes one key, and an input that this host's schema has parsed.
    const needsAuthorize = isFromGateway(this.#call);
    if (hasOtherLayout && needsAuthorize) {
      return `the caller has state version ${stateVersion}, but the host has version ${hostVersion}`;
    }
    const takesBatch = hostVersion !== undefined && name === "get" && transaction === undefined;
    if (otherKeys !== undefined && (!takesBatch || needsAuthorize)) return "the call takes one key";
  }

  /** True if the caller of a table's write has another schema, and has not described its fields. */
  #lacksFields({ tableCaller }: SessionCall): boolean {
    const { name, service, definition } = this.#call.method;
    if (tableCaller?.digest === undefined || tableCaller.mask !== undefined) return false;
    if (stateVersionOf(definition) === undefined || name === "get" || name === "delete") {
      return false;
    }
    const { digest } = fingerprintOf((service as AnyTable).session.state);
    return this.hasOtherSchema || tableCaller.digest !== digest;
  }

  #takeTurn(call: SessionCall, input: unknown): void {
    if (this.#call.over) return this.#call.finish();
    const { admission, definition, name } = this.#call.method;
    if (call.after !== undefined) {
      const mayRun = this.#call.deadline() > 0 && admission?.mayRunAhead(name, call);
      if (!mayRun) return this.#call.threw(outOfTurn());
      this.hasRunAhead = true;
    }
    if (call.idempotencyKey !== undefined) {
      try {
        // The input identifies a repeated call. A conditional update's input is left out, because
        // its repeat computes other changes from a later record.
        this.sentInput = inputBytes(call.tableCaller?.expected === undefined ? input : null);
      } catch {
        // An input that cannot be encoded again is compared only in its parsed form.
      }
    }
    if (stateVersionOf(definition) !== undefined) this.unparsedInput = input;
    this.#call.dispatch(input);
  }

  /** See `SessionCallContext.endTurn`. The turn also ends with the exchange or the handler. */
  endTurn(): void {
    this.#hasTurnEnded = true;
    if (this.#turn === undefined) return;
    this.#owner.callTurns.end(this.#turn);
    this.#turn = undefined;
  }
}

/**
 * Drops the caller's schema from a gateway's call. `authorize` sees only what the host's schema has
 * parsed, so no other field may be stored or returned.
 */
function withHostsSchema(call: SessionCall): SessionCall {
  if (call.tableCaller === undefined) return call;
  return { ...call, tableCaller: { expected: call.tableCaller.expected } };
}
