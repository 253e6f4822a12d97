import assert from "node:assert/strict";
import { join } from "node:path";
import { DatabaseSync } from "node:sqlite";
import { createHost } from "../../../core/kernel/real_host.ts";
import { clusterTest } from "../../../tests/harness/leaks.ts";
import { testAuthority } from "../../../tests/harness/test_ca.ts";
import { clusterPaths, nodePaths } from "../storage/state_files.ts";
import { watchCredentials } from "./watcher.ts";

const reader =
  `new (await import("node:sqlite")).DatabaseSync(Deno.args[0]).exec("SELECT * FROM t")`;

clusterTest("replaced credentials load without a poll, and a database keeps its lock", async () => {
  await using authority = await testAuthority(["a"]);
  const node = nodePaths(authority.stateDir, "a");
  const caCertPath = clusterPaths(authority.stateDir).authority;
  const host = createHost();
  host.every = () => ({ [Symbol.dispose]() {} });
  const paths = { certPath: node.certificate, keyPath: node.privateKey, caCertPath };
  await using watcher = await watchCredentials({ paths, host });
  const path = join(node.dir, "locked.db");
  using database = new DatabaseSync(path);
  database.exec("PRAGMA locking_mode=EXCLUSIVE; CREATE TABLE t (a)");
  for (let renewal = 0; renewal < 2; renewal++) {
    database.exec("INSERT INTO t VALUES (1)");
    const changed = Promise.withResolvers();
    using _subscription = watcher.onChange(changed.resolve);
    await authority.issue([{ id: "a", type: "sclerotia" }], { renew: true });
    await changed.promise;
  }
  const other = await new Deno.Command(Deno.execPath(), { args: ["eval", reader, path] }).output();
  assert.match(new TextDecoder().decode(other.stderr), /database is locked/);
});
