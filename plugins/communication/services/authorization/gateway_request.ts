/** The steps that only an incoming call from a gateway has. */
import {
  BackgroundCall,
  CallError,
  isTable,
  runIn,
  type SchemaResult,
} from "../../../../core/mod.ts";
import { Recheck, type RecheckedStream, undecided } from "../../../shared/calls/recheck.ts";
import { undeclaredFailure } from "../server/call_failures.ts";
import { type IncomingCall, nothing, type ServedCallOwner } from "../server/incoming_call.ts";
import { type CallCheck, lacksAuthorize } from "./call_check.ts";
import { refusedPermit, type SeenState, StatePermit } from "./state_permit.ts";

/** Authorizes one request, and checks it again for as long as it streams. */
export class GatewayRequest {
  readonly #call: IncomingCall;
  readonly #owner: ServedCallOwner;
  /** Set if the gateway has asked for rechecks. */
  recheck: Recheck | undefined;

  constructor(call: IncomingCall, owner: ServedCallOwner) {
    this.#call = call;
    this.#owner = owner;
  }

  /** Lets the call proceed, or answers it. */
  start(input: unknown): void {
    const { check } = this.#call.method;
    if (check === undefined) this.#proceedUnchecked(input);
    else if (this.#call.terms?.isRecheck) this.#answerRecheck(check, input);
    else runIn(this.#call, () => this.#authorize(check, input));
  }

  /** Serves a request without `authorize`, if its gateway allows that. */
  #proceedUnchecked(input: unknown): void {
    const { terms, method: { service } } = this.#call;
    // A table has no handlers that could protect its records, whatever the gateway allows.
    if (terms?.isRequired || terms?.isRecheck || isTable(service)) this.#call.fail(lacksAuthorize);
    else this.#call.proceed(input);
  }

  #answerRecheck(check: CallCheck, input: unknown): void {
    runIn(this.#call, () => check.recheck(this.#call, input)).then(
      () => this.#call.over ? this.#call.finish() : this.#call.respond(nothing),
      (error) => this.#call.threw(error),
    );
  }

  /** Starts the rechecks of a stream or an upload, if its gateway has asked for them. */
  #recheckBy(check: RecheckedStream["check"], isRefusal: RecheckedStream["isRefusal"]): void {
    const limitMs = this.#call.terms?.recheckMs;
    if (limitMs === undefined) return;
    const refuse = (error: unknown): void => {
      this.#call.threw(error);
      this.#call.abort(new CallError("cancelled", "the client is no longer authorized"));
    };
    this.recheck = new Recheck(this.#owner.host, limitMs, { check, isRefusal, refuse });
  }

  async #authorize(check: CallCheck, input: unknown): Promise<void> {
    const { metadata, sessionCall, method: { admission } } = this.#call;
    const stateOf = admission?.stateOf;
    // The call itself will meet whatever keeps this node from reading the state.
    const state = stateOf && await stateOf(sessionCall!.key).catch(() => null);
    const sinceMs = this.#owner.clock.now();
    let mayHaveRead = false;
    const checked = { metadata, sessionCall, onPromise: (): void => void (mayHaveRead = true) };
    let parsed: SchemaResult<unknown> | undefined;
    try {
      parsed = await check.admit(checked, input).catch((refusal) => this.#allowRepeat(refusal));
    } catch (error) {
      return this.#authorizeThrew(check, error);
    }
    if (check.isTableUpdate && await check.hidesRecord(checked)) {
      this.#call.sessionCall = { ...this.#call.sessionCall!, hidesRecord: true };
    }
    if (this.#call.over) return this.#call.finish();
    if (this.#call.terms?.recheckMs !== undefined) this.#recheckAsAdmitted(check, parsed);
    if (stateOf !== undefined && mayHaveRead && parsed && !parsed.issues) {
      this.#bindToState(check, { sent: input, parsed: parsed.value }, state, sinceMs);
    }
    runIn(this.#call, () => this.#call.proceed(input, parsed));
  }

  /** Has the session's owner ask the function again if the call meets another state. */
  #bindToState(
    check: CallCheck,
    input: { readonly sent: unknown; readonly parsed: unknown },
    state: SeenState,
    sinceMs: number,
  ): void {
    const sessionCall = { ...this.#call.sessionCall! };
    const admitted = { metadata: this.#call.metadata, sessionCall };
    const decide = async (): Promise<void> => {
      await check.admitParsed(admitted, input.sent, input.parsed);
      if (check.isTableUpdate && await check.hidesRecord(admitted)) sessionCall.hidesRecord = true;
    };
    const tookMs = this.#owner.clock.now() - sinceMs;
    sessionCall.permit = new StatePermit(state, tookMs, () => runIn(this.#call, decide));
    this.#call.sessionCall = sessionCall;
  }

  /** Middleware and the handler may go on to change the call's metadata and input. */
  #recheckAsAdmitted(check: CallCheck, parsed: SchemaResult<unknown> | undefined): void {
    const admitted = new BackgroundCall(this.#call);
    const value = parsed?.issues === undefined ? copyPlainData(parsed?.value) : undefined;
    this.#recheckBy(
      () => runIn(admitted, () => check.recheck(admitted, value)),
      (error) => check.isRefusal(error),
    );
  }

  /** A gateway or client that resumes a stream must tell a failed check from a final answer. */
  #authorizeThrew(check: CallCheck, error: unknown): void {
    if (this.#call.over || !this.#call.method.streaming || check.isRefusal(error)) {
      return this.#call.threw(error);
    }
    const failure = undeclaredFailure(this.#call, error);
    if (failure.code === "invalid_argument") return this.#call.fail(failure);
    this.#call.fail({ ...failure, details: { ...Object(failure.details), ...undecided } });
  }

  /** A call's own change may take its client's access away, but its retry must get the result. */
  async #allowRepeat(refusal: unknown): Promise<undefined> {
    const { sessionCall, method: { admission, allowRepeat } } = this.#call;
    if (await allowRepeat?.(refusal)) return;
    if (
      sessionCall === undefined ||
      !await admission?.hasResult?.(this.#call.method.name, sessionCall)
    ) {
      throw refusal;
    }
    this.#call.sessionCall = { ...sessionCall, permit: refusedPermit(refusal) };
  }
}

/** Copies arrays and plain objects deeply. `structuredClone` would drop a schema's own classes. */
function copyPlainData(value: unknown, copies: Map<object, object> = new Map()): unknown {
  if (typeof value !== "object" || value === null) return value;
  if (!Array.isArray(value) && Object.getPrototypeOf(value) !== Object.prototype) return value;
  if (copies.has(value)) return copies.get(value);
  const copy = Array.isArray(value) ? [...value] : { ...value };
  copies.set(value, copy);
  for (const [key, it] of Object.entries(copy)) Reflect.set(copy, key, copyPlainData(it, copies));
  return copy;
}
