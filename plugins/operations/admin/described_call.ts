/** Parses the description of a call in a request to explain its route. */
import { z } from "zod";
import { parseJsonInput, type RouteOptions, textOf } from "../../../core/mod.ts";
import { invalidFields } from "../../shared/http/body.ts";

const strings = z.record(z.string(), z.string()).optional();
const call = z.strictObject({ metadata: strings, headers: strings, input: z.unknown().optional() });

/** Parses the query parameter `call`. @throws `invalid_argument`. */
export function describedCall(text: string | undefined): RouteOptions {
  if (text === undefined) return {};
  try {
    const { headers, ...others } = call.parse(parseJsonInput(text));
    return { ...others, headers: new Headers(headers) };
  } catch (error) {
    const problem = error instanceof z.ZodError ? error.issues[0].message : textOf(error);
    const message = `must be a JSON object with metadata, headers or input: ${problem}`;
    throw invalidFields([{ field: "call", message }]);
  }
}
