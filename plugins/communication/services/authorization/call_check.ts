/**
 * Applies a server's `authorize` function to the requests of gateways.
 *
 * The function is registered together with the handlers, so no request can arrive before it, and it
 * holds for every gateway, whatever program that runs.
 */
import {
  type AnyTable,
  asPromise,
  CallError,
  clientOf,
  errorFields,
  type Failure,
  givenFields,
  type Host,
  inputError,
  isTable,
  parseValue,
  RateLimitedLogger,
  schemaOfFields,
  type SchemaResult,
  type ServiceDefinition,
  type UntypedAuthorize,
} from "../../../../core/mod.ts";
import { authorizeRemedy } from "../../../shared/calls/closed_names.ts";
import { isRefusalCode } from "../../../shared/calls/recheck.ts";
import { withRemovals } from "../../../shared/fields/record_fields.ts";
import { declaredErrorOf } from "../server/declared_error.ts";
import { meantForCaller } from "../server/handler_errors.ts";

/** Rechecks that hang on a database must leave the node's slots to other calls. */
const maxRechecks = 4096;

/** The parts of an incoming call that are checked. */
interface CheckedCall {
  readonly metadata: Readonly<Record<string, string>>;
  readonly sessionCall?: { readonly key: string } | undefined;
  /** Called if the function returns a promise, which it must do to read any session. */
  readonly onPromise?: () => void;
}

/** The refusal of a server that needs an `authorize` function. The caller tries another. */
export const lacksAuthorize: Failure = Object.freeze({
  code: "unavailable",
  message: "the server has no `authorize` function, which a gateway's request needs",
  mayHaveRun: false,
  remedy: authorizeRemedy,
});

/** True for a call that a gateway has sent. A nested call only inherits the client's name. */
export function isFromGateway(
  { depth, metadata }: CheckedCall & { readonly depth: number },
): boolean {
  return depth === 0 && metadata.client !== undefined;
}

/** The check of one method. */
export class CallCheck {
  readonly #authorize: UntypedAuthorize;
  readonly #service: ServiceDefinition;
  readonly #method: string;
  readonly #log: RateLimitedLogger;
  #hasWarned = false;
  #rechecks = 0;

  constructor(authorize: UntypedAuthorize, service: ServiceDefinition, method: string, host: Host) {
    this.#authorize = authorize;
    this.#service = service;
    this.#method = method;
    this.#log = new RateLimitedLogger(host);
  }

  /**
   * Returns the parsed input of a call that may go ahead.
   * @throws `invalid_argument`; `permission_denied`; the function's own error.
   */
  async admit(call: CheckedCall, sent: unknown): Promise<SchemaResult<unknown>> {
    const parsed = await parseValue(this.#service.methods[this.#method].input, sent);
    if (parsed.issues !== undefined) throw inputError(parsed.issues);
    await this.admitParsed(call, sent, parsed.value);
    return parsed;
  }

  /** Like {@linkcode admit}, for an input that it has parsed. */
  async admitParsed(call: CheckedCall, sent: unknown, parsed: unknown): Promise<void> {
    const table = this.#service as AnyTable;
    await this.#ask(call, this.isTableUpdate ? await parseChanges(table, sent) : parsed);
  }

  /** True if the client may not `get` the record, which an `update` would return. */
  async hidesRecord(call: CheckedCall): Promise<boolean> {
    try {
      return await this.#run(call, "get", undefined) !== true;
    } catch {
      return true;
    }
  }

  get isTableUpdate(): boolean {
    return this.#method === "update" && isTable(this.#service);
  }

  /**
   * Resolves if an open stream may go on.
   * @param input the parsed input.
   * @throws a refusal, or `internal` if the function could not decide.
   */
  async recheck(call: CheckedCall, input: unknown): Promise<void> {
    this.#rechecks++;
    try {
      if (this.#rechecks > maxRechecks) throw new Error(`${maxRechecks} rechecks are unfinished`);
      await this.#ask(call, input);
    } catch (error) {
      if (this.isRefusal(error)) throw error;
      const fields = { service: this.#service.name, method: this.#method, ...errorFields(error) };
      this.#log.say(
        "error",
        "A stream is paused, because its `authorize` function failed.",
        fields,
      );
      throw new CallError("internal", "the `authorize` function failed");
    } finally {
      this.#rechecks--;
    }
  }

  /** Returns true if the client would get an error as a declared error or a permission error. */
  isRefusal(error: unknown): boolean {
    const declared = declaredErrorOf(this.#service.name, error);
    if (declared !== undefined) return Object.hasOwn(this.#service.errors, declared.name);
    return isRefusalCode(meantForCaller(error, false, false)?.code);
  }

  #run(call: CheckedCall, method: string, input: unknown): unknown {
    const client = clientOf(call.metadata)!;
    const verdict = this.#authorize({ client, key: call.sessionCall?.key, method, input });
    const later = asPromise(verdict);
    if (later !== undefined) call.onPromise?.();
    return later ?? verdict;
  }

  async #ask(call: CheckedCall, input: unknown): Promise<void> {
    const service = this.#service.name;
    const method = this.#method;
    const key = call.sessionCall?.key;
    const isAllowed = await this.#run(call, method, input);
    if (isAllowed === true) return;
    if (isAllowed !== false && !this.#hasWarned) {
      this.#hasWarned = true;
      const line = "An `authorize` function returned no boolean, so the request was refused.";
      const remedy = "Return true to allow a request, and false to refuse it.";
      this.#log.say("warn", line, { service, method, returned: typeof isAllowed, remedy });
    }
    const subject = `${service}/${method}${key === undefined ? "" : ` for ${JSON.stringify(key)}`}`;
    throw new CallError("permission_denied", `${call.metadata.client} may not call ${subject}`, {
      remedy: "Use the credentials of a client that the server's `authorize` function allows.",
    });
  }
}

/**
 * Returns the values that an update would store, and null for each field that it would remove. Its
 * handler parses them only with the record.
 */
async function parseChanges(table: AnyTable, sent: unknown): Promise<unknown> {
  const changes = givenFields(sent);
  const values = givenFields(withRemovals(table.session.state, changes));
  const schema = schemaOfFields(table.session.state, values);
  if (schema === undefined) return changes;
  const parsed = await parseValue(schema, values);
  if (parsed.issues !== undefined) throw inputError(parsed.issues);
  const removals = Object.entries(changes).filter(([name]) => !Object.hasOwn(values, name));
  return { ...parsed.value as object, ...Object.fromEntries(removals) };
}
