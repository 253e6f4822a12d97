/**
 * A page uploads a file, follows the job that compresses it, and downloads the result. Run these
 * in its folder, and open http://127.0.0.1:8080:
 *
 *     deno bundle --platform=browser --output dist/page.js page.ts
 *     deno run -A ../../mod.ts dev --config mycnet.jsonc app.ts
 */
import type { Node } from "@mycnet/runtime";
import { publicGateway } from "@mycnet/runtime/plugin";
import { Hono } from "hono";
import { getCookie, setCookie } from "hono/cookie";
import { hash } from "node:crypto";
import { gzipSync } from "node:zlib";
import { compress, files, parts } from "./definitions.ts";

export default function app(node: Node): void {
  const table = node.table(parts);
  const read = async (key: string) => (await table.get(key))!.bytes;
  node.host(parts);

  node.serve(files, {
    async upload({ name }, { upload, client }) {
      const id = `${client!.name}/${crypto.randomUUID()}`;
      const file = { name, parts: 0, length: 0 };
      for await (const bytes of upload) {
        await table.put(`${id}/in/${file.parts}`, { bytes });
        file.parts++;
        file.length += bytes.length;
      }
      await node.queue(compress).add(file, { id, key: client!.name });
      return id;
    },
    async *download({ id }, { describeFile, signal }) {
      const { name, parts, length } = await node.queue(compress).result(id, { signal });
      describeFile({ name, length, type: "application/gzip" });
      for (let part = 0; part < parts; part++) yield await read(`${id}/out/${part}`);
    },
  }, {
    authorize: ({ client, method, input }) =>
      method === "upload" || input.id.startsWith(`${client.name}/`),
  });

  node.work(compress, async ({ name, parts }, { id, progress }) => {
    let length = 0;
    for (let part = 0; part < parts; part++) {
      const bytes = new Uint8Array(gzipSync(await read(`${id}/in/${part}`)));
      await table.put(`${id}/out/${part}`, { bytes });
      length += bytes.length;
      progress((part + 1) / parts);
    }
    return { name: `${name}.gz`, parts, length };
  }, { authorize: ({ client, method, key }) => method === "result" && key === client.name });

  serveSite(node);
}

/** Each browser is a user of its own, by a random cookie. A link sends it, unlike a token. */
function serveSite(node: Node): void {
  const gateway = node.get(publicGateway);
  gateway.use(({ headers }) => {
    const [, secret] = /(?:^|; )user=([\w-]{36})/.exec(headers.get("cookie") ?? "") ?? [];
    return secret ? { name: hash("sha256", secret) } : undefined;
  });
  const text = (path: string) => Deno.readTextFile(new URL(path, import.meta.url));
  const site = new Hono<{ Bindings: object }>();
  site.get("/", (c) => {
    const secret = getCookie(c, "user") ?? crypto.randomUUID();
    setCookie(c, "user", secret, { httpOnly: true, sameSite: "Lax" });
    return c.html(text("index.html"));
  });
  site.get("/site/page.js", async (c) => {
    return c.body(await text("dist/page.js"), 200, { "content-type": "text/javascript" });
  });
  site.all("/api/*", (c) => gateway.fetch(c.req.raw, c.env));
  gateway.serve(site.fetch);
}
