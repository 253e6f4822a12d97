// Runs bridged.ts in a network namespace.
import { namespacesMissing } from "../../harness/namespaces.ts";
import { rootPath } from "../../harness/processes.ts";
import { besideBridge, guestTest } from "./vm_fixture.ts";

guestTest("a guest on a bridge outlives whatever fails", async () => {
  await besideBridge(
    "test",
    "--allow-all",
    "--no-check",
    `${rootPath}tests/integration/memory/bridged.ts`,
  );
}, namespacesMissing());
