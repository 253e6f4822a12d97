/** `mycnet call`: calls a service method through a running node's gateway. */
import {
  defaultTimeoutMs,
  MycnetError,
  parseDuration,
  parseJsonInput,
  readLineBatches,
  type ServiceListing,
  type TextLine,
  textOf,
} from "../../../core/mod.ts";
import { AdminClient, adminOptions, errorOf } from "../../admin_client.ts";
import { readEvents } from "../../server_events.ts";
import { type Command, type CommandContext, defineCommand, keyValue } from "../../command.ts";
import { type CliIo, readStdin } from "../../io.ts";
import { exitCodes, printableJson } from "../../output.ts";

const options = {
  ...adminOptions,
  key: { type: "string", value: "KEY", description: "The key of the session to call." },
  target: { type: "string", value: "ID", description: "Call only this node." },
  timeout: {
    type: "string",
    short: "t",
    value: "2s",
    description: "The call's timeout; for a stream, until its first item. Default: the method's.",
  },
  priority: {
    type: "string",
    value: "P",
    description: "Queue priority: critical, high, normal or low.",
  },
  affinity: {
    type: "string",
    value: "KEY",
    description: "Routing key: calls with the same key prefer the same node.",
  },
  attempts: {
    type: "string",
    value: "N",
    description: "Maximum number of attempts, if the call is safe to retry.",
  },
  "idempotency-key": {
    type: "string",
    short: "k",
    value: "KEY",
    description: "A retry with the same key gets the result of the first call.",
  },
  meta: {
    type: "string",
    short: "m",
    multiple: true,
    value: "K=V",
    description: "Metadata to send with the call. May be repeated.",
  },
  upload: {
    type: "boolean",
    description: "Send the JSON lines of standard input as the items of an upload.",
  },
} as const;

/** The endpoint's size limit for an input or an upload item, in bytes. */
const maxInputBytes = 1024 * 1024;
/** Bounds this command's memory. The limit of an uploaded item is a setting of the node. */
const maxLineBytes = 64 * 1024 * 1024;
/** The time beyond the call's timeout after which the node counts as unreachable, in ms. */
const marginMs = 5000;

/**
 * Yields the input, and then the items of standard input, one a line.
 * @param failed gets the error of an invalid line, which `fetch` would report as a lost connection.
 */
async function* uploadLines(
  io: CliIo,
  input: string,
  failed: AbortController,
): AsyncGenerator<Uint8Array> {
  const encoder = new TextEncoder();
  yield encoder.encode(`${input === "" ? "null" : input}\n`);
  try {
    for await (const lines of readLineBatches(io.stdin, maxLineBytes)) {
      if (lines.length > 0) yield encoder.encode(lines.map(uploadLine).join(""));
    }
  } catch (error) {
    failed.abort(error);
    throw error;
  }
}

function uploadLine(line: TextLine): string {
  const place = `line ${line.number} of standard input`;
  if ("problem" in line) throw new MycnetError("usage", `${place}: ${line.problem}`);
  return `${checkJson(line.text, place)}\n`;
}

/** Validates JSON and returns it on one line, in the gateway's encoding. */
export function checkJson(text: string, what: string): string {
  try {
    return JSON.stringify(parseUserJson(text));
  } catch (error) {
    throw new MycnetError("usage", `${what} is not JSON: ${textOf(error)}`, {
      remedy: `In a shell, a string needs two pairs of quotes: '"text"'. See \`mycnet help call\`.`,
    });
  }
}

/** `key=text` and `key:=json` as an object. */
function fieldsInput(fields: readonly string[]): string {
  const entries = fields.map((field): [string, unknown] => {
    const [key, value] = keyValue(field, "input");
    if (!key.endsWith(":")) return [key, value];
    return [key.slice(0, -1), JSON.parse(checkJson(value, `input ${JSON.stringify(field)}`))];
  });
  return JSON.stringify(Object.fromEntries(entries));
}

/** The input as JSON text; empty for none. */
async function inputText(io: CliIo, given: readonly string[]): Promise<string> {
  if (given.length === 0) return "";
  if (given.length === 1 && given[0] === "-") {
    return checkJson(await readStdin(io, maxInputBytes), "standard input");
  }
  if (given.every((it) => /^[A-Za-z_][\w.-]*:?=/.test(it))) return fieldsInput(given);
  if (given.length > 1) {
    throw new MycnetError(
      "usage",
      "the input must be one JSON value, key=value pairs, or - for standard input",
    );
  }
  return checkJson(given[0], "the input");
}

function headersOf(context: CommandContext<typeof options>): Record<string, string> {
  const { target, timeout, priority, affinity, attempts, meta } = context.options;
  const metadata = new URLSearchParams(meta.map((pair) => [...keyValue(pair, "--meta")]));
  const headers = {
    "mycnet-node": target,
    "mycnet-timeout": timeout,
    "mycnet-priority": priority,
    "mycnet-affinity": affinity && encodeURIComponent(affinity),
    "mycnet-attempts": attempts,
    "idempotency-key": quoted(context.options["idempotency-key"]),
    "mycnet-metadata": meta.length === 0 ? undefined : `${metadata}`,
    "traceparent": context.io.env("TRACEPARENT"),
  };
  const given = Object.entries(headers).filter((it): it is [string, string] => it[1] !== undefined);
  return { accept: "application/json, text/event-stream", ...Object.fromEntries(given) };
}

/** Prints each item on a line until the stream ends. */
async function printStream(
  { io, out, signal }: CommandContext<typeof options>,
  body: ReadableStream<Uint8Array>,
): Promise<number> {
  try {
    for await (const { name, data } of readEvents(body)) {
      if (name === "end") return exitCodes.ok;
      if (name === "error") throw errorOf(JSON.parse(data), "the stream failed");
      if (name === "item") out.line(printableJson(parseGatewayJson(data)));
      if (io.stdout.broken) return exitCodes.ok; // The reader has exited, as with `| head`.
    }
  } catch (error) {
    if (signal.aborted) throw signal.reason;
    throw error;
  }
  throw new MycnetError("link_lost", "the node closed the stream before it ended");
}

export const call: Command = defineCommand({
  summary: "Call a service method and print the result.",
  usage: ["call <service>/<method> [input ...] [options]"],
  examples: [
    'call greeter/hello \'{"name": "Ada"}\'',
    "call greeter/hello name=Ada times:=3",
    "call greeter/hello - < input.json",
    "call account/add 10 --key ada",
  ],
  details:
    "The input is JSON, key=string and key:=json pairs, or - for standard input. A stream prints\n" +
    "one JSON value per line as items arrive. Ctrl-C cancels the call.",
  options,
  async run(context) {
    const { io, out, positionals: [first, ...given] } = context;
    const { timeout, upload, key } = context.options;
    // A session's type and method may also be two arguments.
    const path = key === undefined || first?.includes("/") || given.length === 0
      ? first
      : `${first}/${given.shift()}`;
    const match = /^([^/]+)\/([^/]+)$/.exec(path ?? "");
    if (match === null) {
      throw new MycnetError("usage", "name the method: mycnet call <service>/<method>");
    }
    const givenMs = timeout === undefined ? undefined : timeoutOf(timeout);
    const headers = headersOf(context);
    if (upload && given[0] === "-") {
      throw new MycnetError("usage", "standard input cannot be both the input and the upload");
    }
    const input = await inputText(io, given);
    const failed = new AbortController();
    const body = upload ? ReadableStream.from(uploadLines(io, input, failed)) : input;
    const calling = { ...context, signal: AbortSignal.any([context.signal, failed.signal]) };
    const client = await AdminClient.open(calling);
    const timeoutMs = givenMs ?? await methodTimeoutMs(client, match[1], match[2]);
    const response = await client.request("POST /services/:service/:method", {
      params: { service: match[1], method: match[2] },
      query: { key },
      rawBody: body,
      headers: {
        ...headers,
        "content-type": upload ? "application/x-ndjson" : "application/json",
      },
      limitMs: timeoutMs + marginMs,
    });
    if (response.headers.get("content-type")?.startsWith("text/event-stream") && response.body) {
      return await printStream(calling, response.body);
    }
    out.value(parseGatewayJson(await response.text()));
    return exitCodes.ok;
  },
});

/** The call itself reports a service that is missing, so this falls back to the default. */
async function methodTimeoutMs(
  client: AdminClient,
  service: string,
  name: string,
): Promise<number> {
  const listing = await client.call("GET /services/:service", { params: { service } })
    .catch(() => undefined);
  const { methods = [] } = (listing as ServiceListing | undefined)?.service ?? {};
  return methods.find((it) => it.name === name)?.timeoutMs ?? defaultTimeoutMs;
}

/** Quotes a key for the `Idempotency-Key` header, which allows only printable ASCII. */
function quoted(key: string | undefined): string | undefined {
  if (key === undefined) return undefined;
  if (/^[ -~]+$/.test(key)) return `"${key.replace(/["\\]/g, "\\$&")}"`;
  throw new MycnetError("usage", "--idempotency-key: use printable ASCII characters");
}

function timeoutOf(text: string): number {
  try {
    return parseDuration(/^\d+$/.test(text) ? Number(text) : text, "--timeout");
  } catch (error) {
    throw new MycnetError("usage", textOf(error));
  }
}

/**
 * Converts between the user's JSON and the gateway's without losing precision.
 *
 * JavaScript parses JSON integers as numbers, which are exact only up to 2^53. The gateway encodes
 * larger integers as `{"$bigint": "…"}`, whereas users read and write plain digits.
 */
const { rawJSON } = JSON as unknown as { rawJSON(text: string): unknown };

/** Parses the user's JSON into the gateway's encoding. @throws {SyntaxError} */
export function parseUserJson(text: string): unknown {
  return parseJsonInput(text, (_key, value, context) => {
    const source = context?.source ?? "";
    const large = typeof value === "number" && !Number.isSafeInteger(value) &&
      /^-?\d+$/.test(source);
    return large ? { $bigint: source } : value;
  });
}

/** Parses the gateway's JSON into a value for `JSON.stringify`. @throws {SyntaxError} */
export function parseGatewayJson(text: string): unknown {
  return JSON.parse(text, (key, value) => {
    const digits = value?.$bigint;
    // `$plain` escapes an object that only looks like a wrapper.
    const wrapped = key !== "$plain" && typeof digits === "string" && /^-?\d+$/.test(digits) &&
      Object.keys(value).length === 1;
    return wrapped ? rawJSON(digits) : value;
  });
}
