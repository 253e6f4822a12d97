/**
 * Applies a server's `authorize` function to the requests of gateways.
 *
 * The function is registered together with the handlers, so no request can arrive before it, and it
 * holds for every gateway, whatever program that runs.
 */
import type { AuthenticatedClient, UntypedAuthorize } from "../../../core/contracts/gateway.ts";
import type { MethodDefinition } from "../../../core/contracts/services.ts";
import type { Logger } from "../../../core/kernel/host.ts";
import type { SchemaResult } from "../../../core/kernel/schema.ts";
import { inputError } from "../../../core/kit/define_service.ts";
import { CallError } from "../../../core/kit/failure.ts";
import { parseValue } from "../../../core/kit/parsing.ts";

const claimPrefix = "client.";

/** The parts of an incoming call that are checked. */
interface CheckedCall {
  readonly metadata: Readonly<Record<string, string>>;
  readonly depth: number;
  readonly sessionCall: { readonly key: string } | undefined;
}

/**
 * Returns the parsed input of a call that may go ahead.
 * @throws `invalid_argument`; `permission_denied`; the function's own error.
 */
export type CallCheck = (call: CheckedCall, input: unknown) => Promise<SchemaResult<unknown>>;

/** True for a call that a gateway has sent. A nested call only inherits the client's name. */
export function isFromGateway({ depth, metadata }: CheckedCall): boolean {
  return depth === 0 && metadata.client !== undefined;
}

/** Returns the check of one method. */
export function callCheck(
  authorize: UntypedAuthorize,
  service: string,
  method: string,
  definition: MethodDefinition,
  log: Logger,
): CallCheck {
  let hasWarned = false;
  return async ({ metadata, sessionCall }, sent) => {
    const parsed = await parseValue(definition.input, sent);
    if (parsed.issues !== undefined) throw inputError(parsed.issues);
    const client = clientOf(metadata);
    const key = sessionCall?.key;
    const isAllowed = await authorize({ client, key, method, input: parsed.value });
    if (isAllowed === true) return parsed;
    if (isAllowed !== false && !hasWarned) {
      hasWarned = true;
      log.warn("An `authorize` function returned no boolean, so the request was refused.", {
        service,
        method,
        returned: typeof isAllowed,
        remedy: "Return true to allow a request, and false to refuse it.",
      });
    }
    const subject = `${service}/${method}${key === undefined ? "" : ` for ${JSON.stringify(key)}`}`;
    throw new CallError("permission_denied", `${client.name} may not call ${subject}`, {
      remedy: "Use the credentials of a client that the server's `authorize` function allows.",
    });
  };
}

function clientOf(metadata: Readonly<Record<string, string>>): AuthenticatedClient {
  // Without a prototype, a claim named by a user's input is not found by accident.
  const claims: Record<string, string> = Object.create(null);
  for (const [key, value] of Object.entries(metadata)) {
    if (key.startsWith(claimPrefix)) claims[key.slice(claimPrefix.length)] = value;
  }
  return { name: metadata.client, claims };
}
