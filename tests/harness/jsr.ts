/**
 * A stand-in for JSR on loopback. It accepts `deno publish`, and serves what it was sent to
 * `jsr:` imports. Deno uses it if `JSR_URL` is its URL.
 */
import { hash } from "node:crypto";
import { gunzipSync } from "node:zlib";

const blockBytes = 512;
const decoder = new TextDecoder();

/** Returns the files of a gzipped tar archive, by their absolute paths in the package. */
function unpack(archive: Uint8Array): Map<string, Uint8Array<ArrayBuffer>> {
  const tar = gunzipSync(archive);
  const text = (bytes: Uint8Array) => decoder.decode(bytes).split("\0")[0];
  const files = new Map<string, Uint8Array<ArrayBuffer>>();
  let longName: string | undefined;
  let at = 0;
  while (tar[at] > 0) {
    const header = tar.subarray(at, at + blockBytes);
    const size = parseInt(text(header.subarray(124, 136)), 8);
    const content = new Uint8Array(tar.subarray(at + blockBytes, at + blockBytes + size));
    at += blockBytes + Math.ceil(size / blockBytes) * blockBytes;
    // GNU tar puts a long name in an entry of the type "L", before the file.
    if (text(header.subarray(156, 157)) === "L") {
      longName = text(content);
      continue;
    }
    const name = longName ?? text(header.subarray(0, 100));
    files.set(name.replace(/^\.?\/?/, "/"), content);
    longName = undefined;
  }
  return files;
}

/** A running registry. */
export class StandInRegistry implements AsyncDisposable {
  /** Response bodies by path. */
  readonly #served = new Map<string, BodyInit>();
  readonly #server = Deno.serve(
    { hostname: "127.0.0.1", port: 0, onListen() {} },
    (request) => this.#answer(request),
  );
  readonly url = `http://127.0.0.1:${this.#server.addr.port}/`;

  async #answer(request: Request): Promise<Response> {
    const { pathname } = new URL(request.url);
    const api = /^\/api\/scopes\/([^/]+)(?:\/packages\/([^/]+)(?:\/versions\/([^/]+))?)?$/;
    const [, scope, name, version] = api.exec(pathname) ?? [];
    if (scope !== undefined && version === undefined) return Response.json({});
    if (scope !== undefined && request.method === "POST") {
      this.#add(`/@${scope}/${name}`, version, await request.bytes());
      return Response.json({ id: name, status: "success", error: null });
    }
    const body = this.#served.get(pathname);
    if (body !== undefined) return new Response(body);
    return Response.json({ code: "notFound", message: pathname }, { status: 404 });
  }

  #add(base: string, version: string, archive: Uint8Array): void {
    const files = unpack(archive);
    const manifest: Record<string, object> = {};
    for (const [path, content] of files) {
      this.#served.set(`${base}/${version}${path}`, content);
      manifest[path] = { size: content.length, checksum: `sha256-${hash("sha256", content)}` };
    }
    const { exports } = JSON.parse(decoder.decode(files.get("/deno.json")));
    this.#served.set(`${base}/${version}_meta.json`, JSON.stringify({ manifest, exports }));
    this.#served.set(`${base}/meta.json`, JSON.stringify({ versions: { [version]: {} } }));
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.#server.shutdown();
  }
}
