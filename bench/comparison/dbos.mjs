/** DBOS, which runs a workflow in its caller's process, on a running PostgreSQL. */
import { DBOS } from "@dbos-inc/dbos-sdk";
import { runCommands } from "./run_load.js";
import { argument, serveCommands } from "./serve.mjs";

const steps = DBOS.registerWorkflow(async () => {
  for (const name of ["a", "b", "c"]) {
    await DBOS.runStep(async () => {}, { name });
  }
}, { name: "steps" });

const systemDatabaseUrl = `postgres://bench@127.0.0.1:${argument.port}/postgres`;
DBOS.setConfig({
  name: "bench",
  systemDatabaseUrl,
  logLevel: "error",
  runAdminServer: false,
});
await DBOS.launch();
await serveCommands(runCommands((id) => DBOS.withNextWorkflowID(id, steps)));
