import assert from "node:assert/strict";
import { serviceUnit } from "./service.ts";

const unitWith = (plugins: Record<string, unknown>) =>
  serviceUnit({
    id: "a",
    command: ["/bin/deno", "run", "--allow-net", "mod.ts"],
    folder: "/srv",
    stateDir: "/srv/state",
    user: 1000,
    keyFile: undefined,
    cache: undefined,
    plugins,
  });

Deno.test("a unit allows guests their devices only if the vm plugin is on", () => {
  for (
    const needed of [
      /Allow=\/dev\/kvm/,
      /Allow=\/dev\/net\/tun/,
      /CAP_NET_ADMIN/,
      /KillMode=mixed/,
      /--allow-ffi/,
    ]
  ) {
    assert.match(unitWith({ vm: {} }), needed);
    assert.doesNotMatch(unitWith({ vm: false, replication: {} }), needed);
  }
  assert.doesNotMatch(unitWith({ vm: {} }), /PrivateDevices/);
});

Deno.test("a unit gives a node the time to save its memories", () => {
  assert.match(unitWith({}), /TimeoutStopSec=30\n/);
  for (const it of ["vm", "replication"]) assert.match(unitWith({ [it]: {} }), /StopSec=12min/);
});
