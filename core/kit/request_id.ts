/** The id of a gateway's request. Nested calls inherit it with the rest of the metadata. */
import { currentCall } from "./call_context.ts";

/** The metadata key of the id. */
export const requestIdKey = "request.id";
/** The response header with the id. */
export const requestIdHeader = "mycnet-request-id";

/** The form of an id. Any caller can set the metadata, and the id is logged and stored. */
export const requestIdPattern = /^[\w.-]{1,64}$/;

/** Returns the id of the request that a call belongs to, if there is one. */
export function requestIdOf(
  call: { readonly metadata: Readonly<Record<string, string>> } | undefined,
): string | undefined {
  const id = call?.metadata[requestIdKey];
  return id !== undefined && requestIdPattern.test(id) ? id : undefined;
}

/** Returns the id of the request that the running code serves, if there is one. */
export function currentRequestId(): string | undefined {
  return requestIdOf(currentCall());
}

/** Returns the log field of a request id, or no field without one. */
export function requestFields(requestId: string | undefined): { readonly requestId?: string } {
  return requestId === undefined ? {} : { requestId };
}
