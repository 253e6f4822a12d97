/**
 * The admin routes behind `mycnet cp`, at /api/v1/files/{node}?path=P. P is relative to the node's
 * shared folder. It is in the query because a client would resolve `..` in a URL's path before the
 * node could refuse it.
 *
 *     GET  &op=stat                                   {"kind", "size", "version", "mode"}
 *     GET  &op=list&after=NAME                        {"entries", "skipped", "next"?}: a page of a folder
 *     GET  &op=read&version=V&offset=N                the bytes from there on
 *     GET  &op=digest&version=V                       {"sha256"}
 *     GET  &op=have&transfer=T&total=N                {"bytes", "inPlace"?}: how much of it is there
 *     PUT  &transfer=T&offset=N&end=N                 the bytes in between; {"bytes"}
 *     POST &transfer=T {"bytes", "sha256", "mode"?}   puts it in its place
 *          &newMode=N &modifiedAt=N                   optional, in the query
 *     POST &op=discard&transfer=T                     removes what was sent
 *     POST &op=make&transfer=T {"mode"?}              {"made"}: sees to it that a folder is there
 *     POST &op=finish&transfer=T                      that folder's copy is complete
 *     POST &op=store, a list in MessagePack           {"outcomes"}: writes small files below the folder
 *     POST &op=load {"files"}                         those files, in MessagePack
 *
 * Every interrupted request can be repeated: see protocol.ts.
 */
import { z } from "zod";
import { decode } from "@mycnet/protocols/codec";
import type { Priority } from "@mycnet/protocols/frame";
import { checked, limitBody, readChecked } from "../../../shared/http/body.ts";
import { uploadOf } from "../../../shared/http/upload.ts";
import {
  type Bulk,
  codeOf,
  type Host,
  type IncomingBulk,
  linkDown,
  type Messenger,
  MycnetError,
  onAbort,
  type Policy,
} from "../../../../core/mod.ts";
import {
  type Answer,
  batchLimits,
  getPrefix,
  maxPath,
  offeredFiles,
  putName,
  type Question,
  questionName,
  readAnswer,
  transferId,
  wantedFiles,
  written,
} from "./protocol.ts";
import { type AdminRouteInput, typedGroup, typedRoute } from "../../../shared/http/router.ts";
import type { RoutesOf, RouteType } from "../../../shared/http/route_types.ts";

const root = "/api/v1/files";

const commitBody = z.strictObject({
  bytes: z.int().nonnegative(),
  sha256: z.string().regex(/^[0-9a-f]{64}$/, "must be 64 hexadecimal digits"),
  mode: z.int().min(0).max(0o777).optional(),
});

const makeBody = z.strictObject({
  mode: z.int().min(0).max(0o777).optional(),
});

const loadBody = z.strictObject({ files: wantedFiles });

/** The contents of a batch, and room for its longest names. */
const maxBatchBodyBytes = 2 * batchLimits.bytes;

/** The parsed target of a request. */
interface FileRequest {
  readonly request: Request;
  readonly node: string;
  readonly path: string;
  readonly query: URLSearchParams;
  readonly signal: AbortSignal;
}

function count(query: URLSearchParams, field: string): number {
  const text = query.get(field) ?? "";
  if (/^\d{1,16}$/.test(text) && Number.isSafeInteger(Number(text))) return Number(text);
  throw new MycnetError(
    "invalid_argument",
    `${field}: ${JSON.stringify(text)} is not a number of bytes`,
  );
}

function optionalCount(query: URLSearchParams, field: string): number | undefined {
  return query.has(field) ? count(query, field) : undefined;
}

function transferOf(query: URLSearchParams): string {
  const parsed = transferId.safeParse(query.get("transfer"));
  if (parsed.success) return parsed.data;
  throw new MycnetError("invalid_argument", "transfer: must be 16 to 32 hexadecimal digits");
}

/** Creates the routes. @param stopped Aborts the requests in flight. */
export function fileRoutes(host: Host, client: Client, stopped: AbortSignal) {
  const parse = ({ request, params: { node } }: AdminRouteInput): FileRequest => {
    const query = new URL(request.url).searchParams;
    const path = query.get("path");
    // An empty path is the shared folder itself. The other node decides whether that is allowed.
    if (path === null || path.length > maxPath) {
      throw new MycnetError(
        "invalid_argument",
        `path: required, and must be at most ${maxPath} characters`,
      );
    }
    return { request, node, path, query, signal: AbortSignal.any([request.signal, stopped]) };
  };
  return typedGroup(root, [
    typedRoute("GET", `${root}/:node`, {
      summary: "Reads the file or folder at ?path= in a node's shared folder.",
      scope: "operate",
      handler: (input) => read(client, parse(input)),
    }),
    typedRoute("PUT", `${root}/:node`, {
      summary: "Uploads part of the file at ?path=.",
      handler: (input) => upload(host, client, parse(input)),
    }),
    typedRoute("POST", `${root}/:node`, {
      summary: "Completes an upload, creates the folder at ?path=, or copies small files in it.",
      handler: (input) => commit(client, parse(input)),
    }),
  ], { unboundedBodies: true });
}

function upload(
  host: Host,
  client: Client,
  { request, node, path, query, signal }: FileRequest,
): Promise<object> {
  const transfer = transferOf(query);
  const offset = count(query, "offset");
  const end = optionalCount(query, "end");
  const body = uploadOf(request, host);
  return client.put(node, { path, transfer }, body, { offset, end }, signal);
}

async function commit(
  client: Client,
  { request, node, path, query, signal }: FileRequest,
): Promise<object> {
  switch (query.get("op")) {
    case null: {
      const transfer = transferOf(query);
      const committed = await readChecked(limitBody(request), commitBody);
      const newMode = optionalCount(query, "newMode");
      const modifiedAt = optionalCount(query, "modifiedAt");
      const question = { op: "commit", path, transfer, ...committed, newMode, modifiedAt } as const;
      return { path, bytes: committed.bytes, ...await client.ask(node, question, signal) };
    }
    case "discard":
      return await client.ask(node, { op: "discard", path, transfer: transferOf(query) }, signal);
    case "make": {
      const transfer = query.has("transfer") ? { transfer: transferOf(query) } : {};
      const { mode } = await readChecked(limitBody(request), makeBody);
      const bits = mode === undefined ? {} : { mode };
      return await client.ask(node, { op: "make", path, ...transfer, ...bits }, signal);
    }
    case "finish": {
      const transfer = transferOf(query);
      return await client.ask(node, { op: "finish", path, transfer }, signal);
    }
    case "store": {
      const files = checked(await readMessagePack(request), offeredFiles);
      return await client.ask(node, { op: "store", path, files }, signal);
    }
    case "load": {
      const { files } = await readChecked(limitBody(request, maxBatchBodyBytes), loadBody);
      const answer = await client.ask(node, { op: "load", path, files }, signal);
      return new Response(written(answer), { headers: { "content-type": "application/msgpack" } });
    }
    default:
      throw new MycnetError(
        "invalid_argument",
        "op: must be make, finish, discard, store or load, or be omitted",
      );
  }
}

async function readMessagePack(request: Request): Promise<unknown> {
  const bytes = await limitBody(request, maxBatchBodyBytes).bytes();
  try {
    return decode(bytes);
  } catch {
    throw new MycnetError("invalid_argument", "the body must be a list of files in MessagePack");
  }
}

async function read(client: Client, { node, path, query, signal }: FileRequest): Promise<object> {
  const version = query.get("version") ?? "";
  switch (query.get("op")) {
    case "stat":
      return await client.ask(node, { op: "stat", path }, signal);
    case "list": {
      const after = query.has("after") ? { after: query.get("after")! } : {};
      return await client.ask(node, { op: "list", path, ...after }, signal);
    }
    case "digest":
      return await client.ask(node, { op: "digest", path, version }, signal);
    case "have": {
      const total = query.has("total") ? { total: count(query, "total") } : {};
      const transfer = transferOf(query);
      return await client.ask(node, { op: "have", path, transfer, ...total }, signal);
    }
    case "read": {
      const offset = count(query, "offset");
      const { body, bytes } = await client.get(node, { path, version }, offset, signal);
      return new Response(body, {
        headers: {
          "content-type": "application/octet-stream",
          "content-length": `${bytes}`,
          "cache-control": "no-store",
        },
      });
    }
    default:
      throw new MycnetError(
        "invalid_argument",
        "op: must be stat, list, read, digest or have",
      );
  }
}

/** One operation of a route. Its query has `path` and the fields of `Query`. */
type Operation<
  Name extends RoutesOf<typeof fileRoutes>["name"],
  Op extends string,
  Result,
  Query = unknown,
  Body = undefined,
> = RouteType<
  Op extends "" ? Name : `${Name}?op=${Op}`,
  Result,
  Query & { path: string },
  Body,
  never
>;

type Get = `GET ${typeof root}/:node`;
type Post = `POST ${typeof root}/:node`;

/** The routes as clients see them: the parameter `op` selects the input and the result. */
export type FileOperation =
  | Operation<Get, "stat", Answer<"stat">>
  | Operation<Get, "list", Answer<"list">, { after?: string }>
  | Operation<Get, "digest", Answer<"digest">, { version: string }>
  | Operation<Get, "have", Answer<"have">, { transfer: string; total?: number }>
  | Operation<Get, "read", Response, { version: string; offset: number }>
  | Operation<
    `PUT ${typeof root}/:node`,
    "",
    object,
    { transfer: string; offset: number; end?: number }
  >
  | Operation<
    Post,
    "",
    Answer<"commit">,
    { transfer: string; newMode?: number; modifiedAt?: number },
    z.input<typeof commitBody>
  >
  | Operation<Post, "discard", Answer<"discard">, { transfer: string }>
  | Operation<Post, "make", Answer<"make">, { transfer?: string }, z.input<typeof makeBody>>
  | Operation<Post, "finish", Answer<"finish">, { transfer: string }>
  | Operation<Post, "store", Answer<"store">>
  | Operation<Post, "load", Response, unknown, z.input<typeof loadBody>>;

/** The timeout of a request, in ms. The other node may have to read a whole file. */
const questionMs = 10 * 60_000;
/** How long a node may take to start sending a file after it accepted the request, in ms. */
const startMs = 30_000;

/** The dependencies of a {@linkcode Client}. */
export interface ClientSetup {
  readonly host: Host;
  readonly messenger: Messenger;
  readonly bulk: Bulk;
  readonly policy: Pick<Policy, "allowAnswer">;
}

/**
 * Reads and writes the files of other nodes. A download is a bulk transfer that the other node sends
 * back under a random name, which only that node may use.
 */
export class Client {
  readonly #setup: ClientSetup;

  constructor(setup: ClientSetup) {
    this.#setup = setup;
  }

  /** Sends a request to a node. @throws `unhandled` if it shares no files. */
  async ask<Q extends Question>(
    node: string,
    question: Q,
    signal?: AbortSignal,
  ): Promise<Answer<Q["op"]>> {
    // Contents give way to other traffic, as in a transfer.
    const priority: Priority = "files" in question ? "low" : "normal";
    const options = { timeout: questionMs, priority, ...(signal === undefined ? {} : { signal }) };
    let answer: Uint8Array;
    try {
      const { messenger } = this.#setup;
      answer = await messenger.request(node, questionName, written(question), options);
    } catch (error) {
      if (codeOf(error) !== "unhandled") throw error;
      throw new MycnetError("unhandled", `node "${node}" does not share files`, {
        cause: error,
        remedy:
          `Configure the plugin on that node: "files": { "root": "<a folder>", "write": true }.`,
      });
    }
    return readAnswer<Q["op"]>(question.op, answer);
  }

  /**
   * Uploads bytes from `offset` up to `end`, if that is known.
   * @throws `unavailable` if the node's partial file does not end at `offset`.
   */
  async put(
    node: string,
    file: { readonly path: string; readonly transfer: string },
    body: ReadableStream<Uint8Array>,
    range: { readonly offset: number; readonly end: number | undefined },
    signal: AbortSignal,
  ): Promise<{ readonly bytes: number }> {
    const { bytes } = await this.#setup.bulk.send(node, putName, (offset) => {
      if (offset === range.offset) return body;
      throw new MycnetError(
        "unavailable",
        `node "${node}" has ${offset} bytes of the file, but the upload starts at offset ` +
          `${range.offset}`,
      );
    }, {
      metadata: { path: file.path, transfer: file.transfer },
      signal,
      ...(range.end === undefined ? {} : { total: range.end }),
    });
    return { bytes };
  }

  /**
   * Downloads a file from `offset` on. If the transfer fails, the stream ends before `bytes`, so an
   * HTTP response with that Content-Length closes its connection.
   */
  async get(
    node: string,
    file: { readonly path: string; readonly version: string },
    offset: number,
    signal: AbortSignal,
  ): Promise<{ readonly body: ReadableStream<Uint8Array<ArrayBuffer>>; readonly bytes: number }> {
    const { host, bulk, policy } = this.#setup;
    const reply = `${getPrefix}${host.id()}`;
    const begun = Promise.withResolvers<ReadableStream<Uint8Array<ArrayBuffer>>>();
    begun.promise.catch(() => {});
    using permit = new DisposableStack();
    permit.use(policy.allowAnswer(node, `bulk.data/${reply}`));
    using registration = bulk.handle(reply, async (transfer) => {
      if (transfer.from.id !== node) {
        throw new MycnetError("permission_denied", `only node "${node}" may send "${reply}"`);
      }
      registration[Symbol.dispose]();
      // A change of the policy checks open transfers again.
      using _permit = permit.move();
      await passOn(transfer, begun.resolve);
    });
    using _timer = host.after(startMs, () => {
      registration[Symbol.dispose]();
      begun.reject(
        new MycnetError(
          "timeout",
          `node "${node}" accepted the request but did not start sending the file`,
        ),
      );
    });
    // The transfer may have been on that link, and its sender does not try again.
    using _lost = host.on(linkDown, ({ link, reason }) => {
      if (link.peer.id !== node) return;
      begun.reject(new MycnetError("link_lost", `the link to "${node}" was lost: ${reason}`));
    });
    using _aborted = onAbort(signal, () => begun.reject(signal.reason));
    try {
      const { bytes } = await this.ask(node, { op: "fetch", ...file, offset, reply }, signal);
      return { body: await begun.promise, bytes };
    } catch (error) {
      // The transfer may have started although the response was lost.
      begun.promise.then((body) => body.cancel(), () => {});
      throw error;
    }
  }
}

/** Passes a transfer's stream to `begun`, and resolves when it has been read to its end. */
async function passOn(
  transfer: IncomingBulk,
  begun: (stream: ReadableStream<Uint8Array<ArrayBuffer>>) => void,
): Promise<void> {
  const reader = transfer.accept().getReader();
  const over = Promise.withResolvers<void>();
  begun(
    new ReadableStream({
      async pull(controller) {
        try {
          const { done, value } = await reader.read();
          if (!done) return controller.enqueue(value);
          controller.close();
          over.resolve();
        } catch (error) {
          controller.close();
          over.reject(error);
        }
      },
      async cancel(reason) {
        await reader.cancel(reason).catch(() => {});
        over.reject(new MycnetError("cancelled", "the reader cancelled the download"));
      },
    }, { highWaterMark: 0 }),
  );
  await over.promise;
}
