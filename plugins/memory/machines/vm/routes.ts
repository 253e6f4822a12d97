/** The admin routes of virtual machines. */
import { z } from "zod";
import { readJson } from "../../../shared/http/body.ts";
import type { VirtualMachines, VmOptions } from "../../../../core/mod.ts";
import { optionsSchema } from "./hardware.ts";
import { type RawQueryInput, typedGroup, typedRoute } from "../../../shared/http/router.ts";

const path = "/api/v1/vms";
const migration = z.strictObject({ to: z.string().optional() });
const forcing = z.strictObject({ force: z.boolean().optional() });
const consoleQuery = z.object({ offset: z.int().min(0).optional() });

/** Creates the routes. */
export function vmRoutes(vms: Required<VirtualMachines>) {
  const done = (): void => {};
  return typedGroup(path, [
    typedRoute("GET", path, {
      summary: "Lists the cluster's virtual machines.",
      view: "vms",
      handler: async () => ({ vms: await vms.list() }),
    }),
    typedRoute("POST", path, {
      summary: "Starts a virtual machine on this node.",
      documented: { body: optionsSchema },
      handler: async ({ request }) => vms.run(await readJson(request) as VmOptions).then(done),
    }),
    typedRoute("GET", `${path}/:name`, {
      summary: "Shows a virtual machine.",
      handler: ({ params }) => vms.status(params.name),
    }),
    typedRoute("GET", `${path}/:name/console`, {
      summary: "Reads a virtual machine's serial console. The console-offset header gives the " +
        "start offset.",
      scope: "operate", // Guests print secrets there.
      documented: { query: consoleQuery },
      async handler({ params, query }: RawQueryInput<"offset">) {
        const { offset, bytes } = await vms.console(params.name, Number(query.offset ?? 0));
        const headers = {
          "content-type": "application/octet-stream",
          "console-offset": `${offset}`,
        };
        return new Response(bytes.slice(), { headers });
      },
    }),
    typedRoute("POST", `${path}/:name/migrate`, {
      summary: "Migrates a virtual machine to another node.",
      body: migration,
      handler: ({ params, body }) => vms.migrate(params.name, body.to).then(done),
    }),
    typedRoute("POST", `${path}/:name/failover`, {
      summary: "Fails a virtual machine over to its backup.",
      handler: ({ params }) => vms.failOver(params.name).then(done),
    }),
    typedRoute("POST", `${path}/:name/stop`, {
      summary: "Shuts down a virtual machine, and keeps its disk.",
      body: forcing,
      handler: ({ params, body }) => vms.stop(params.name, body.force).then(done),
    }),
    typedRoute("POST", `${path}/:name/start`, {
      summary: "Boots a stopped, crashed or lost virtual machine from its newest disk.",
      body: forcing,
      handler: ({ params, body }) => vms.start(params.name, body.force).then(done),
    }),
    typedRoute("POST", `${path}/:name/remove`, {
      summary: "Deletes the disks of a stopped virtual machine on all nodes.",
      handler: ({ params }) => vms.remove(params.name).then(done),
    }),
  ]);
}
