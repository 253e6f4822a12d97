/** The Node.js on which workers run. The one on the PATH may be as old as the command allows. */
import { existsSync } from "node:fs";
import { toolsFolder } from "../ci/tools.ts";

/** The path of Node.js 24 or later, which tests/ci/install.sh installs. */
export const nodeJs: string = Deno.env.get("MYCNET_NODE_JS") ?? `${toolsFolder}/bin/node-24`;

/** True if the tests that need it are skipped. */
export const lacksNodeJs: boolean = !existsSync(nodeJs) &&
  Deno.env.get("MYCNET_REQUIRE_SERVERS") !== "1";
