/** Incidents of calls, messages and topics. */
import { Database, gateway, note, pdf, price, renderOverHttp } from "./application.ts";
import type { IncidentScript } from "./incident.ts";
import type { Site } from "./site.ts";

const render = { service: "pdf", method: "render" };
const onA = { node_id: "a" };
const guaranteed = { reliability: "guaranteed" } as const;

/** Starts a node that serves and calls a service. */
async function startCalls(site: Site): Promise<Database> {
  const database = new Database();
  const node = await site.start("a");
  node.serve(pdf, { render: database.query });
  site.every(10, () => node.client(pdf).render());
  await site.wait(1);
  return database;
}

export const callIncidents: Record<string, IncidentScript> = {
  async MycnetCallsFail(site, incident) {
    const database = await startCalls(site);
    database.isDown = true;
    await incident.fires({ after: 7, labels: render, shows: [/pdf.render/, /no database/] });
    database.isDown = false;
    await incident.clears(6);
  },

  async MycnetCallsSlow(site, incident) {
    const database = await startCalls(site);
    database.delayMs = 3000;
    await incident.fires({ after: 11, labels: render, shows: [/pdf.render/] });
    database.delayMs = 0;
    await incident.clears(6);
  },

  async MycnetCallsUnanswered(site, incident) {
    const node = await site.start("a");
    site.every(10, () => node.client(pdf).render());
    await incident.fires({ after: 12, labels: render, shows: [/^SERVICE(?![^]*pdf)/] });
    node.serve(pdf, { render() {} });
    await incident.clears(6);
  },

  async MycnetGatewayFails(site, incident) {
    const database = new Database();
    const node = await site.start("a", { plugins: { "public-gateway": gateway } });
    node.serve(pdf, { render: database.query });
    site.every(10, () => renderOverHttp(node));
    database.isDown = true;
    await incident.fires({ after: 7, labels: onA, shows: [/pdf.render/, /pdf +1 +a/] });
    database.isDown = false;
    await incident.clears(6);
  },

  async MycnetOutboxGrows(site, incident) {
    const node = await site.start("aw");
    await site.sim.stop("w");
    for (let count = 0; count < 100; count++) await node.send("w", note, count, guaranteed);
    site.every(20, () => node.send("w", note, 0, guaranteed));
    await incident.fires({ after: 16, labels: onA, shows: [/w +normal +1\d\d/] });
    await site.sim.restart("w");
    site.nodes.w.value.handle(note, () => {});
    await incident.clears(2);
  },

  async MycnetDeadLetters(site, incident) {
    const database = new Database();
    const node = await site.start("aw");
    node.handle(note, database.query);
    database.isDown = true;
    await site.nodes.w.value.send("a", note, 1, guaranteed);
    await incident.fires({ after: 8, labels: onA, shows: [/no database/] });
    database.isDown = false;
    await site.mycnet("outbox retry all");
    await incident.clears(1);
  },

  async MycnetMessageHandlersFail(site, incident) {
    const database = new Database();
    const node = await site.start("a");
    node.handle(note, database.query);
    site.every(20, () => node.send("a", note, 1));
    database.isDown = true;
    await incident.fires({ after: 12, labels: onA, shows: [/custom.note.*no database/] });
    database.isDown = false;
    await incident.clears(6);
  },

  async MycnetTopicHandlersFail(site, incident) {
    const database = new Database();
    const node = await site.start("a");
    await node.subscribe(price, {}, database.query);
    site.every(20, () => node.publish(price, {}, 1));
    database.isDown = true;
    await incident.fires({ after: 12, labels: onA, shows: [/price.*no database/] });
    database.isDown = false;
    await incident.clears(6);
  },

  async MycnetTopicValuesDropped(site, incident) {
    const database = new Database();
    const node = await site.start("a");
    await node.subscribe(price, {}, database.query, { backlog: 2 });
    site.every(5, () => node.publish(price, {}, 1));
    database.delayMs = 20_000;
    await incident.fires({ after: 12, labels: onA, shows: [/price/] });
    database.delayMs = 0;
    await incident.clears(6);
  },

  async MycnetTopicValuesLost(site, incident) {
    const node = await site.start("abw");
    await site.nodes.w.value.subscribe(price, {}, () => {});
    site.every(5, () => node.publish(price, {}, 1));
    await site.wait(1);
    const firewall = site.sim.partition(["a"], ["w"]);
    await incident.fires({ after: 17, labels: onA, shows: [/w: dead/] });
    firewall[Symbol.dispose]();
    await incident.clears(7);
  },
};
