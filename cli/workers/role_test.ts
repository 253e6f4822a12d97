import assert from "node:assert/strict";
import gateway from "../../plugins/communication/gateways/public.ts";
import probes from "../../plugins/operations/probes/plugin.ts";
import { withoutPublicPorts } from "./role.ts";

Deno.test("a worker has no probes, and a valid gateway without a port", () => {
  const tls = { certPath: "cert.pem", keyPath: "key.pem" };
  const config = { bindAddress: "0.0.0.0:443", services: ["shop"], tls, maxConnections: 100 };
  const entries = withoutPublicPorts([
    { id: "probes", plugin: probes },
    { id: "public-gateway", plugin: gateway, config },
  ]);
  assert.deepEqual(entries.map((it) => it.id), ["public-gateway"]);
  const { value } = gateway.parse(entries[0].config);
  assert.deepEqual([value.listen, value.services], [false, ["shop"]]);
});
