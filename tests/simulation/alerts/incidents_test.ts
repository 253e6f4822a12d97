// Each shipped alert fires on the metrics of a staged incident, and clears after its remedy.
import assert from "node:assert/strict";
import { sampled } from "../../harness/seeds.ts";
import { rootPath } from "../../harness/processes.ts";
import { callIncidents } from "./call_incidents.ts";
import { clusterIncidents } from "./cluster_incidents.ts";
import { Incident } from "./incident.ts";
import { rules } from "./rules.ts";
import { siteTest } from "./site.ts";
import { workIncidents } from "./work_incidents.ts";

const incidents = { ...clusterIncidents, ...callIncidents, ...workIncidents };
const alerts = rules.map((it) => it.alert).toSorted();

Deno.test("each alert has an incident", () => {
  assert.deepEqual(Object.keys(incidents).toSorted(), alerts);
});

Deno.test("each alert links to its entry on the troubleshooting page", async () => {
  const path = "docs/operations/troubleshooting.md";
  const page = await Deno.readTextFile(`${rootPath}${path}`);
  assert.deepEqual(page.match(/(?<=^### )Mycnet\w+$/gm)?.toSorted(), alerts);
  for (const { alert, annotations } of rules) {
    assert.equal(annotations.runbook, `${path}#${alert.toLowerCase()}`);
  }
});

for (const [alert, script] of sampled(Object.entries(incidents))) {
  siteTest(`${alert} fires, its advice finds the cause, and it clears`, async (site) => {
    const incident = new Incident(site, alert);
    await script(site, incident);
    assert.equal(incident.phase, "cleared");
  });
}
