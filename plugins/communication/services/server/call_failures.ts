/** Turns what a handler throws or returns wrongly into the failure that its caller sees. */
import {
  CannotFenceError,
  errorFields,
  type Failure,
  formatIssues,
  isOwnRefusal,
  type LogFields,
  NeverRunError,
  parseValue,
  type SchemaIssue,
  type SchemaResult,
} from "../../../../core/mod.ts";
import { isRuntimeService } from "../runtime_services.ts";
import { type DeclaredError, declaredErrorOf, howToDeclare } from "./declared_error.ts";
import type { IncomingCall } from "./incoming_call.ts";
import { hidesCause, meantForCaller } from "./handler_errors.ts";
import { QuorumRefusal } from "./quorum_guard.ts";

/** Returns the failure for a thrown value. It is late only if an error's schema is asynchronous. */
export function failureOf(call: IncomingCall, error: unknown): Failure | Promise<Failure> {
  const { name, errors } = call.method.service;
  const declared = declaredErrorOf(name, error);
  if (declared === undefined) return undeclaredFailure(call, error);
  if (!Object.hasOwn(errors, declared.name)) {
    const line = "Service handler failed with an error that its service does not declare.";
    const remedy = howToDeclare(name, declared);
    return internalFailure(call, line, { ...errorFields(error), remedy });
  }
  const parsed = parseValue(errors[declared.name], declared.data);
  if (parsed instanceof Promise) {
    return parsed.then((late) => declaredFailure(call, declared, late));
  }
  return declaredFailure(call, declared, parsed);
}

function declaredFailure(
  call: IncomingCall,
  declared: DeclaredError,
  parsed: SchemaResult<unknown>,
): Failure {
  const { origin, name: errorName, message } = declared;
  const service = call.method.service.name;
  if (parsed.issues !== undefined) {
    const hint = origin === service ? {} : { remedy: howToDeclare(service, declared) };
    return badOutput(call, `errors.${errorName}`, parsed.issues, hint);
  }
  return { code: "application", message, mayHaveRun: true, errorName, data: parsed.value };
}

/** Like {@linkcode failureOf}, for an error that is not a declared one. */
export function undeclaredFailure(call: IncomingCall, error: unknown): Failure {
  const inChain = call.sessionCall !== undefined || call.sessions !== undefined;
  const line = "Service handler failed.";
  if (NeverRunError.is(error) && !call.hasMadeCalls && !call.method.isKeyed) {
    return { code: "unavailable", message: "the service is restarting", mayHaveRun: false };
  }
  // These checks come before the handler, but middleware may have called others by then.
  const isRefusal = (QuorumRefusal.is(error) || CannotFenceError.is(error)) && !call.hasMadeCalls;
  const mayHaveRun = call.started && !isRefusal;
  const failure = meantForCaller(error, mayHaveRun, inChain);
  if (failure === undefined) return internalFailure(call, line, errorFields(error));
  // A session has no other server, and the runtime's handlers pass errors on.
  const mayMove = !call.method.isSession && !isRuntimeService(call.method.service.name);
  if (mayMove && isOwnRefusal(error)) {
    const isFull = failure.code === "overloaded";
    return { ...failure, mayHaveRun: false, ...isFull && { full: "handler" } };
  }
  if (hidesCause(failure)) call.log.warn(line, { caller: call.caller.id, ...errorFields(error) });
  // A nested call that has not run says nothing about what its handler did before it.
  return mayMove ? { ...failure, mayHaveRun } : failure;
}

/**
 * Returns the failure for a result that does not match its schema. Only the log names the field.
 */
export function badOutput(
  call: IncomingCall,
  part: string,
  issues: readonly SchemaIssue[],
  more?: LogFields,
): Failure {
  return internalFailure(call, "Service handler returned a value that does not match its schema.", {
    part,
    problems: formatIssues(issues),
    ...more,
  });
}

function internalFailure(call: IncomingCall, line: string, fields: LogFields): Failure {
  const { service: { name: service }, name: method } = call.method;
  call.log.error(line, { caller: call.caller.id, ...fields });
  const message = `${service}/${method} failed on the serving node; see its log`;
  return { code: "internal", message, mayHaveRun: call.started };
}
