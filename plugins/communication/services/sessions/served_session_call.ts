/**
 * The owner's first steps for an incoming session call, before middleware and the handler.
 *
 * 1. It decodes the call.
 * 2. A table's caller names its schema by a digest. If that differs from the host's, a write is
 *    refused until the caller repeats it with a description of its fields.
 * 3. A _pipelined_ call was sent before the caller's previous call was answered. It waits for the
 *    _turn_ of that call to end, so that both take effect in order.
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
  readonly #incoming: IncomingCall;
  readonly #server: ServedCallOwner;
  /** The encoded input of a call with an idempotency key, by which a repeat is recognised. */
  sentInput: Uint8Array | undefined;
  /** The input of a table's call, before this host's schema has dropped any field. */
  unparsedInput: unknown;
  /** The turn of a session call, while the caller's next call may wait for it. */
  #turn: CallTurn | undefined;
  #hasTurnEnded = false;
  /** True once a pipelined call has been allowed to run. */
  hasRunAhead = false;
  /** True if the caller's records have another schema, so that the handler parses the input. */
  hasOtherSchema = false;

  constructor(incoming: IncomingCall, server: ServedCallOwner) {
    this.#incoming = incoming;
    this.#server = server;
  }

  /** Decodes the call, and dispatches it in its turn. */
  run(body: Uint8Array): void {
    const decoded = isSessionCall(body) ? decodeSessionCall(body) : undefined;
    if (decoded === undefined) return this.#refuse(this.#decodingProblem(body));
    const call = isFromGateway(this.#incoming) ? withHostsSchema(decoded.call) : decoded.call;
    this.#incoming.sessionCall = call;
    const isTableCall = call.stateVersion !== undefined || call.otherKeys !== undefined;
    if (isTableCall) {
      this.hasOtherSchema = this.#isOfOtherSchema(call);
      const problem = this.#tableCallProblem(call);
      if (problem !== undefined) return this.#refuse(problem);
      if (this.#lacksFields(call)) return this.#incoming.fail(fieldsRequest);
    }
    this.#dispatchAfterPredecessor(call, decoded.input);
    this.#beginTurn(call);
  }

  #decodingProblem(body: Uint8Array): string {
    if (isSessionCall(body)) return "the session call is malformed";
    return `${this.#incoming.method.service.name} is a session type, so a call needs a key: use ` +
      "node.session(definition, key), and upgrade gateways that do not support sessions";
  }

  /** Waits for the previous call's turn to end. Refuses a caller with too many calls waiting. */
  #dispatchAfterPredecessor(call: SessionCall, input: unknown): void {
    const predecessor = this.#server.callTurns.predecessorOf(call);
    if (predecessor === undefined) {
      this.#dispatchInTurn(call, input);
    } else if (this.#server.mayWaitForTurn(this.#incoming.caller)) {
      predecessor.then(() => serveOnStack(this.#incoming, () => this.#dispatchInTurn(call, input)));
    } else {
      this.#incoming.threw(outOfTurn());
    }
  }

  /** Makes the caller's next call wait for this one, unless this one has finished already. */
  #beginTurn(call: SessionCall): void {
    if (this.#hasTurnEnded) return;
    const { admission, name } = this.#incoming.method;
    if (admission?.isPipelined(name, call)) this.#turn = this.#server.callTurns.begin(call);
  }

  #refuse(message: string): void {
    this.#incoming.fail({ code: "invalid_argument", message, mayHaveRun: false });
  }

  /** The version of the table's records on this host. Undefined unless this is a table's method. */
  get #hostVersion(): number | undefined {
    return stateVersionOf(this.#incoming.method.definition);
  }

  #hasOtherStateVersion({ stateVersion }: SessionCall): boolean {
    const hostVersion = this.#hostVersion;
    return hostVersion !== undefined && stateVersion !== undefined && stateVersion !== hostVersion;
  }

  /**
   * A caller sends its `mask`, the list of its fields, once it has met a host with another schema.
   */
  #isOfOtherSchema(call: SessionCall): boolean {
    if (this.#hostVersion === undefined) return false;
    return this.#hasOtherStateVersion(call) || call.tableCaller?.mask !== undefined;
  }

  /** Returns why a table's call cannot be served, if it cannot. */
  #tableCallProblem(call: SessionCall): string | undefined {
    const { stateVersion, otherKeys, transaction } = call;
    const hostVersion = this.#hostVersion;
    // `authorize` takes one key, and an input that this host's schema has parsed.
    const needsAuthorize = isFromGateway(this.#incoming);
    if (needsAuthorize && this.#hasOtherStateVersion(call)) {
      return `the caller has state version ${stateVersion}, but the host has version ${hostVersion}`;
    }
    if (otherKeys === undefined) return undefined;
    const isTableRead = hostVersion !== undefined && this.#incoming.method.name === "get";
    const takesSeveralKeys = isTableRead && transaction === undefined && !needsAuthorize;
    return takesSeveralKeys ? undefined : "the call takes one key";
  }

  /** True if the caller of a table's write has another schema, and has not described its fields. */
  #lacksFields({ tableCaller }: SessionCall): boolean {
    const { name, service } = this.#incoming.method;
    const hasOnlyDigest = tableCaller?.digest !== undefined && tableCaller.mask === undefined;
    if (!hasOnlyDigest || this.#hostVersion === undefined) return false;
    if (name === "get" || name === "delete") return false;
    const { digest } = fingerprintOf((service as AnyTable).session.state);
    return this.hasOtherSchema || tableCaller.digest !== digest;
  }

  #dispatchInTurn(call: SessionCall, input: unknown): void {
    if (this.#incoming.over) return this.#incoming.finish();
    const { admission, name } = this.#incoming.method;
    if (call.after !== undefined) {
      // Its predecessor may have failed or not have arrived. If so, the caller sends this call
      // again.
      const mayRun = this.#incoming.deadline() > 0 && admission?.mayRunAhead(name, call);
      if (!mayRun) return this.#incoming.threw(outOfTurn());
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
    if (this.#hostVersion !== undefined) this.unparsedInput = input;
    this.#incoming.dispatch(input);
  }

  /**
   * Lets the caller's next call run. Call it once this call's outcome is in the log, or it has
   * ended.
   */
  endTurn(): void {
    this.#hasTurnEnded = true;
    if (this.#turn === undefined) return;
    this.#server.callTurns.end(this.#turn);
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
