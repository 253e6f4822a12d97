/** The logger that handlers, jobs and steps get as `context.log`. */
import { textOf } from "@mycnet/protocols/text";
import {
  createLogger,
  errorFields,
  type LogFields,
  type Logger,
  type LogLevel,
} from "../kernel/host.ts";

/** A logger without `with`. */
export type LogTarget = Pick<Logger, LogLevel>;

/**
 * Returns a logger for users' code.
 * @param subject the fields that name the call, job or run. Undefined ones are left out.
 * @param isMuted returns true while lines are to be dropped.
 */
export function handlerLog(target: LogTarget, subject: LogFields, isMuted?: () => boolean): Logger {
  const own = Object.fromEntries(Object.entries(subject).filter(([, it]) => it !== undefined));
  return createLogger((level, message, fields) => {
    if (isMuted?.()) return;
    // They come first, because a node keeps only a line's first fields, and no field replaces them.
    target[level](textOf(message), { ...own, ...withReadableErrors(fields), ...own });
  });
}

/** In JSON, an `Error` would be `{}`. The first one also gives the line its code and stack. */
function withReadableErrors(fields: LogFields): LogFields {
  let readable = fields;
  for (const [name, value] of Object.entries(fields)) {
    if (!(value instanceof Error)) continue;
    const { error: text, ...details } = errorFields(value);
    readable = { ...details, ...readable, [name]: text };
  }
  return readable;
}
