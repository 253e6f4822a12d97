/**
 * What files hang on the admin endpoint, for `mycnet cp`. All at /api/v1/files/{node}?path=P; the
 * path begins in the folder that the node declares. (It is no part of the URL's path, in which a
 * client would resolve two dots before anybody could refuse them.)
 *
 *     GET  &op=stat                                   {"kind", "size", "version", "mode"}
 *     GET  &op=list&after=NAME                        {"entries", "skipped", "next"?}: a page of a folder
 *     GET  &op=read&version=V&offset=N                the bytes from there on
 *     GET  &op=digest&version=V                       {"sha256"}
 *     GET  &op=have&transfer=T&total=N                {"bytes", "inPlace"?}: how much of it is there
 *     PUT  &transfer=T&offset=N&end=N                 the bytes in between; {"bytes"}
 *     POST &transfer=T {"bytes", "sha256", "mode"?}   puts it in its place
 *     POST &op=make&transfer=T {"mode"?}              {"made"}: sees to it that a folder is there
 *     POST &op=finish&transfer=T                      that folder's copy is complete
 *
 * Whatever breaks in the middle can be asked again: see protocol.ts.
 */
import { z } from "zod";
import { json, notAllowed, problemOf, problemResponse } from "../../shared/http/problem.ts";
import { limitBody, readChecked } from "../../shared/http/body.ts";
import type { AdminRoutes } from "../../../core/contracts/admin.ts";
import type { Bulk, IncomingBulk } from "../../../core/contracts/bulk.ts";
import type { Messenger } from "../../../core/contracts/messenger.ts";
import { codeOf, MycnetError } from "../../../core/kernel/errors.ts";
import { errorFields, type Host } from "../../../core/kernel/host.ts";
import {
  type Answer,
  getPrefix,
  maxPath,
  putName,
  type Question,
  questionName,
  readAnswer,
  transferId,
  written,
} from "./protocol.ts";
import { linkDown } from "../../../core/contracts/peers.ts";

const root = "/api/v1/files";

const commitBody = z.strictObject({
  bytes: z.int().nonnegative(),
  sha256: z.string().regex(/^[0-9a-f]{64}$/, "must be 64 hexadecimal digits"),
  mode: z.int().min(0).max(0o777).optional(),
});

const makeBody = z.strictObject({
  mode: z.int().min(0).max(0o777).optional(),
});

/** Which file of which node, and the rest of the question. */
interface FileRequest {
  readonly node: string;
  readonly path: string;
  readonly query: URLSearchParams;
}

function asked({ pathname, searchParams: query }: URL): FileRequest {
  const [node, ...more] = pathname.slice(root.length + 1).split("/");
  const path = query.get("path");
  if (node === "" || more.length > 0) {
    throw new MycnetError("not_found", `expected ${root}/{node}?path={path}`);
  }
  // An empty one is the folder itself, of which some may be asked: the other node knows.
  if (path === null || path.length > maxPath) {
    throw new MycnetError(
      "invalid_argument",
      `path: required, and must be at most ${maxPath} characters`,
    );
  }
  try {
    return { node: decodeURIComponent(node), path, query };
  } catch {
    throw new MycnetError("invalid_argument", "node: must be percent-encoded UTF-8");
  }
}

function count(query: URLSearchParams, field: string): number {
  const text = query.get(field) ?? "";
  if (/^\d{1,16}$/.test(text) && Number.isSafeInteger(Number(text))) return Number(text);
  throw new MycnetError(
    "invalid_argument",
    `${field}: ${JSON.stringify(text)} is not a number of bytes`,
  );
}

function transferOf(query: URLSearchParams): string {
  const parsed = transferId.safeParse(query.get("transfer"));
  if (parsed.success) return parsed.data;
  throw new MycnetError("invalid_argument", "transfer: must be 16 to 32 hexadecimal digits");
}

/** The routes. */
export class FileRoutes implements AdminRoutes {
  readonly path = root;
  readonly unboundedBodies = true;
  readonly #host: Pick<Host, "log">;
  readonly #client: Client;
  readonly #signal: AbortSignal;

  /** @param signal ends what is under way. */
  constructor(host: Pick<Host, "log">, client: Client, signal: AbortSignal) {
    this.#host = host;
    this.#client = client;
    this.#signal = signal;
  }

  async fetch(request: Request): Promise<Response> {
    try {
      return await this.#route(request);
    } catch (error) {
      const document = problemOf(error);
      if (document.status === 500) {
        this.#host.log.error("File request failed.", errorFields(error));
      }
      // What helps is known better here than by the code alone.
      const { remedy } = error as { readonly remedy?: unknown };
      return problemResponse(typeof remedy === "string" ? { ...document, remedy } : document);
    }
  }

  async #route(request: Request): Promise<Response> {
    const { node, path, query } = asked(new URL(request.url));
    const signal = AbortSignal.any([request.signal, this.#signal]);
    switch (request.method) {
      case "GET":
        return await this.#get({ node, path, query }, signal);
      case "PUT": {
        const transfer = transferOf(query);
        const range = {
          offset: count(query, "offset"),
          end: query.has("end") ? count(query, "end") : undefined,
        };
        const body = request.body ?? new Blob().stream();
        return json(await this.#client.put(node, { path, transfer }, body, range, signal));
      }
      case "POST":
        return await this.#post(request, { node, path, query }, signal);
      default:
        return notAllowed("GET, PUT, POST");
    }
  }

  async #post(
    request: Request,
    { node, path, query }: FileRequest,
    signal: AbortSignal,
  ): Promise<Response> {
    const client = this.#client;
    switch (query.get("op")) {
      case null: {
        const transfer = transferOf(query);
        const committed = await readChecked(limitBody(request), commitBody);
        await client.ask(node, { op: "commit", path, transfer, ...committed }, signal);
        return json({ path, bytes: committed.bytes });
      }
      case "make": {
        const transfer = query.has("transfer") ? { transfer: transferOf(query) } : {};
        const { mode } = await readChecked(limitBody(request), makeBody);
        const bits = mode === undefined ? {} : { mode };
        return json(await client.ask(node, { op: "make", path, ...transfer, ...bits }, signal));
      }
      case "finish": {
        const transfer = transferOf(query);
        return json(await client.ask(node, { op: "finish", path, transfer }, signal));
      }
      default:
        throw new MycnetError("invalid_argument", "op: must be make or finish, or be omitted");
    }
  }

  async #get({ node, path, query }: FileRequest, signal: AbortSignal): Promise<Response> {
    const client = this.#client;
    const version = query.get("version") ?? "";
    switch (query.get("op")) {
      case "stat":
        return json(await client.ask(node, { op: "stat", path }, signal));
      case "list": {
        const after = query.has("after") ? { after: query.get("after")! } : {};
        return json(await client.ask(node, { op: "list", path, ...after }, signal));
      }
      case "digest":
        return json(await client.ask(node, { op: "digest", path, version }, signal));
      case "have": {
        const total = query.has("total") ? { total: count(query, "total") } : {};
        const transfer = transferOf(query);
        return json(await client.ask(node, { op: "have", path, transfer, ...total }, signal));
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
}

// Files of other nodes, for whoever may use this node's admin endpoint.
//
// Questions go to the node that has the files; bytes to it are a transfer from here, bytes from it a
// transfer that it sends back under a name made up for this one, which only that node may use.

/** How long a question may take: the other side may have to read a whole file, in ms. */
const questionMs = 10 * 60_000;
/** How long a node may take from promising a file to sending it, in ms. */
const startMs = 30_000;

/** What a client works with. */
export interface ClientSetup {
  readonly host: Host;
  readonly messenger: Messenger;
  readonly bulk: Bulk;
}

/** Asks other nodes. */
export class Client {
  readonly #setup: ClientSetup;

  constructor(setup: ClientSetup) {
    this.#setup = setup;
  }

  /** Asks a node. @throws `unhandled` where it serves no files. */
  async ask<Q extends Question>(
    node: string,
    question: Q,
    signal?: AbortSignal,
  ): Promise<Answer<Q["op"]>> {
    const options = { timeout: questionMs, ...(signal === undefined ? {} : { signal }) };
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

  /** Sends bytes of a transfer, from `offset` on, up to `end` where that is known. @throws `unavailable` if the node has another number of them. */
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
   * The bytes of a file from `offset` on. If they break off the stream ends before it has given
   * `bytes`: as the body of a response that announces them, it then cuts the connection.
   */
  async get(
    node: string,
    file: { readonly path: string; readonly version: string },
    offset: number,
    signal: AbortSignal,
  ): Promise<{ readonly body: ReadableStream<Uint8Array<ArrayBuffer>>; readonly bytes: number }> {
    const { host, bulk } = this.#setup;
    const reply = `${getPrefix}${host.id()}`;
    const begun = Promise.withResolvers<ReadableStream<Uint8Array<ArrayBuffer>>>();
    begun.promise.catch(() => {});
    using registration = bulk.handle(reply, (transfer) => {
      if (transfer.from.id !== node) {
        throw new MycnetError("permission_denied", `only node "${node}" may send "${reply}"`);
      }
      registration[Symbol.dispose]();
      return passOn(transfer, begun.resolve);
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
    const aborted = () => begun.reject(signal.reason);
    signal.addEventListener("abort", aborted);
    try {
      const { bytes } = await this.ask(node, { op: "fetch", ...file, offset, reply }, signal);
      return { body: await begun.promise, bytes };
    } catch (error) {
      // The bytes may have begun before the answer got lost: nobody will read them.
      begun.promise.then((body) => body.cancel(), () => {});
      throw error;
    } finally {
      signal.removeEventListener("abort", aborted);
    }
  }
}

/** Hands the stream of a transfer over; the transfer lasts as long as somebody reads it. */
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
