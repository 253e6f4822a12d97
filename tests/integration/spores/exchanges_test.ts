import { encode } from "@mycnet/protocols/codec";
import { createHost } from "../../../core/kernel/real_host.ts";
import { coordination } from "../../../plugin.ts";
import latent from "../../../plugins/spores/latent.ts";
import primary from "../../../plugins/spores/primary.ts";
import seed from "../../../plugins/spores/seed.ts";
import { folderStorage } from "../../../plugins/spores/seed/storage.ts";
import { sporeExchangeConformance } from "../../../testing.ts";
import { clusterTest as test } from "../../harness/leaks.ts";

const config = { interval: "1s" };

sporeExchangeConformance(latent, { test, replacesGossip: true });

sporeExchangeConformance(primary, {
  test,
  config,
  plant: (node, { key, signed }) =>
    node.get(coordination).commit({ then: [{ table: "spores", key, value: encode(signed) }] }),
});

sporeExchangeConformance(seed, {
  test,
  config,
  setup: (folder) => ({ config: { location: `${folder}/seed.json` } }),
  plant: (_node, { signed }, { config: { location } }) =>
    folderStorage(location, createHost({ log() {} })).write(
      "",
      [signed],
      new AbortController().signal,
    ),
});

sporeExchangeConformance(seed, {
  test: (name, run) => test(`${name}, at a URL`, run),
  config,
  async setup(folder) {
    const tokenPath = `${folder}/token`;
    await Deno.writeTextFile(tokenPath, "secret");
    const files = new Map<string, string>();
    const server = Deno.serve(
      { hostname: "127.0.0.1", port: 0, onListen() {} },
      async (request) => {
        const { url, method, headers } = request;
        if (headers.get("authorization") !== "Bearer secret") {
          return new Response("", { status: 401 });
        }
        if (method === "PUT") files.set(url, await request.text());
        return new Response(files.get(url), { status: files.has(url) ? 200 : 404 });
      },
    );
    const location = `http://127.0.0.1:${server.addr.port}/seed.json`;
    return {
      files,
      config: { location, tokenPath },
      [Symbol.asyncDispose]: () => server.shutdown(),
    };
  },
  plant(_node, { signed: [bytes, signature] }, { files, config: { location } }) {
    const spores = [[bytes.toBase64(), signature.toBase64()]];
    files.set(location, JSON.stringify({ ...JSON.parse(files.get(location)!), spores }));
  },
});
