/**
 * A process that makes itself known through a discovery plugin, to be killed:
 *
 *     deno run -A registrant.ts '{"plugin": "etcd", "config": {}}'
 */
import type { Discovery } from "../../core/contracts/discovery.ts";
import type { Plugin } from "../../core/kernel/plugin.ts";
import { builtIns } from "../../plugins/catalog/mod.ts";
import { testSettings } from "../harness/settings.ts";
import { startPlugin } from "../harness/start_plugin.ts";

const { plugin, config } = JSON.parse(Deno.args[0]!);
const { default: loaded } = await builtIns[plugin]!() as { default: Plugin<Discovery> };
const started = await startPlugin(loaded, {
  config,
  needs: { settings: testSettings({ id: "registrant" }) },
});
await started.value.register({ id: "registrant", addresses: ["tls://127.0.0.7:7000"] });
console.log(JSON.stringify({ event: "registered" }));
for await (const _ of Deno.stdin.readable); // Until whoever started it is gone.
Deno.exit(0);
