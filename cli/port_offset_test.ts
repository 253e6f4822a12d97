import assert from "node:assert/strict";
import type { MycnetConfig } from "../core/node/config/options.ts";
import { resolveEntries } from "../core/node/configurator.ts";
import { catalog } from "../plugins/catalog/mod.ts";
import { type Overlay, overlay } from "./main.ts";
import { type NodeToStart, startOptions } from "./port_offset.ts";

const full: NodeToStart = { id: "a", type: "sclerotia" };
const client: NodeToStart = { id: "c", type: "hyphae" };
const said = (...args: Parameters<typeof startOptions>) =>
  startOptions(...args).map((it) => it.join(" "));

/** Returns the plugins' configurations by id, with the command line's overrides. */
async function configured(config: MycnetConfig, overrides: Overlay) {
  const entries = overlay(overrides)(await resolveEntries(catalog, config, "/"));
  return Object.fromEntries(entries.map((it) => [it.id, it.config]));
}

Deno.test("nodes of one machine get offsets of their own and find the first", () => {
  const third = "--port-offset 2 --seed 127.0.0.1:7000";
  assert.deepEqual(said([full, full, full], 0, undefined), [
    "",
    "--port-offset 1 --seed 127.0.0.1:7000",
    third,
  ]);
  assert.deepEqual(said([full], 2, undefined), [third]);
});

Deno.test("the seed is at the configured address, if that is known", () => {
  const second = (bindAddress: string) => said([full, full], 0, { node: { bindAddress } })[1];
  assert.equal(second("[::1]:9000"), "--port-offset 1 --seed [::1]:9000");
  assert.equal(second("0.0.0.0:0"), "--port-offset 1");
  assert.equal(second("nonsense"), "--port-offset 1");
});

Deno.test("a hyphae that listens nowhere is nobody's seed", () => {
  assert.deepEqual(said([client, full], 0, undefined), [
    "--seed 127.0.0.1:7001",
    "--port-offset 1",
  ]);
  assert.deepEqual(said([client], 0, undefined), [""]);
});

Deno.test("the offset moves the default and the configured ports of every plugin", async () => {
  const plugins = {
    "public-gateway": { services: ["greeter"], anonymous: ["greeter"] },
    "probes": {},
    "prometheus": { bindAddress: "127.0.0.1:9100", insecure: true },
    "lan": { use: "tls", config: { bindAddress: ":7100", advertiseAddress: "host:7100" } },
    "swim": { bindAddress: "127.0.0.1:0" },
  };
  assert.partialDeepStrictEqual(await configured({ plugins }, { portOffset: 2 }), {
    "settings": { defaultPort: 7002 },
    "admin": { bindAddress: "127.0.0.1:7082" },
    "public-gateway": { bindAddress: "127.0.0.1:8082" },
    "probes": { bindAddress: "0.0.0.0:7072" },
    "prometheus": { bindAddress: "127.0.0.1:9102" },
    "lan": { bindAddress: ":7102", advertiseAddress: "host:7102" },
    "swim": { bindAddress: "127.0.0.1:0" },
  });
});

Deno.test("--bind and --admin are taken as they are given", async () => {
  const node = { bindAddress: "h:1" };
  assert.partialDeepStrictEqual(
    await configured({ node }, { portOffset: 2, node, adminAddress: "h:2" }),
    { settings: { node }, admin: { bindAddress: "h:2" } },
  );
});
