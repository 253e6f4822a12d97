import assert from "node:assert/strict";
import { serviceUnit } from "./service.ts";

const unitWith = (plugins: Record<string, unknown>, more = {}) =>
  serviceUnit({
    id: "a",
    command: ["/bin/deno", "run", "--allow-net", "mod.ts"],
    folder: "/srv",
    stateDir: "/srv/state",
    user: 1000,
    keyFile: undefined,
    cache: undefined,
    writable: [],
    project: { plugins },
    ...more,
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
  assert.match(unitWith({}), /TimeoutStopSec=40\n/);
  for (const it of ["vm", "replication"]) assert.match(unitWith({ [it]: {} }), /StopSec=760/);
});

Deno.test("a unit waits for the project's drain timeouts", () => {
  assert.match(unitWith({ services: { drainTimeout: "60s" } }), /TimeoutStopSec=95\n/);
  assert.match(unitWith({ "http-gateway": { drainTimeout: "20s" } }), /TimeoutStopSec=60\n/);
});

Deno.test("a unit reaches the project's folders, and keeps the other hardening", () => {
  const unit = unitWith({}, { writable: ["/var/backups/shop"] });
  assert.match(unit, /ReadWritePaths="\/srv\/state" "-\/var\/backups\/shop"\n/);
  for (const it of [/System=strict/, /PrivateTmp=yes/, /BoundingSet=\n/]) assert.match(unit, it);
  assert.doesNotMatch(unitWith({}, { writable: ["/var/tmp/shop"] }), /PrivateTmp/);
  assert.doesNotMatch(unitWith({}, { writable: true }), /=strict|ProtectHome/);
  assert.match(unitWith({}, { user: 0 }), /BoundingSet=CAP_DAC_OVERRIDE CAP_NET_BIND_SERVICE\n/);
});

Deno.test("systemd creates the module cache of a user who has none", () => {
  const unit = unitWith({}, { cache: true });
  assert.match(unit, /"DENO_DIR=\/var\/cache\/mycnet-a"\nCacheDirectory=mycnet-a\n/);
  assert.match(unit, /ReadWritePaths="\/srv\/state"\n/);
});
