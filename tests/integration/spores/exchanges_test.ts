// Test weight: 0.5
import { encode } from "@mycnet/protocols/codec";
import { createHost } from "../../../core/kernel/real_host.ts";
import { coordination, spores } from "../../../plugin.ts";
import { folderStorage } from "../../../plugins/spores/seed/storage.ts";
import { sporeExchangeConformance } from "../../conformance/spore_exchange.ts";
import { tempFolder } from "../../harness/processes.ts";

const nothingOwned = { [Symbol.asyncDispose]: () => Promise.resolve() };

sporeExchangeConformance("latent", "latent", () =>
  Promise.resolve({
    ...nothingOwned,
    plugins: {},
    plant: (node, spore) =>
      node.get(spores).table.put({ spore, value: undefined, provableUntil: Infinity }),
  }));

sporeExchangeConformance("primary", "primary", () =>
  Promise.resolve({
    ...nothingOwned,
    plugins: { primary: {} },
    plant: (node, { key, signed }) =>
      node.get(coordination).commit({ then: [{ table: "spores", key, value: encode(signed) }] }),
  }));

sporeExchangeConformance("seed at a path", "seed", async () => {
  const folder = await tempFolder();
  const location = `${folder.path}/seed.json`;
  const shelf = folderStorage(location, createHost({ log() {} }));
  return {
    plugins: { seed: { location } },
    plant: (_, { signed }) => shelf.write("", [signed], new AbortController().signal),
    [Symbol.asyncDispose]: () => folder[Symbol.asyncDispose](),
  };
});

sporeExchangeConformance("seed at a URL", "seed", async () => {
  const folder = await tempFolder();
  const tokenPath = `${folder.path}/token`;
  await Deno.writeTextFile(tokenPath, "secret");
  const files = new Map<string, string>();
  const server = Deno.serve({ hostname: "127.0.0.1", port: 0, onListen() {} }, async (request) => {
    const { url, method, headers } = request;
    if (headers.get("authorization") !== "Bearer secret") return new Response("", { status: 401 });
    if (method === "PUT") files.set(url, await request.text());
    return new Response(files.get(url), { status: files.has(url) ? 200 : 404 });
  });
  const location = `http://127.0.0.1:${server.addr.port}/seed.json`;
  return {
    plugins: { seed: { location, tokenPath } },
    plant(_, { signed: [bytes, signature] }) {
      const spores = [[bytes.toBase64(), signature.toBase64()]];
      files.set(location, JSON.stringify({ ...JSON.parse(files.get(location)!), spores }));
    },
    async [Symbol.asyncDispose]() {
      await server.shutdown();
      await folder[Symbol.asyncDispose]();
    },
  };
});
