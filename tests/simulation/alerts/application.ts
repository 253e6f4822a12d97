/** One definition of each kind of work, and a dependency that can break. */
import { z } from "zod";
import {
  defineMessage,
  defineQueue,
  defineService,
  defineSession,
  defineTopic,
  defineWorkflow,
  type Node,
  type SessionHandlers,
} from "../../../mod.ts";
import { publicGateway } from "../../../plugin.ts";

const method = { input: z.void(), output: z.void() };

export const pdf = defineService("pdf", { version: 1, methods: { render: method } });
export const mails = defineQueue("mails", { version: 1, input: z.null(), backoff: "10s" });
export const patientMails = defineQueue("mails", { version: 1, input: z.null(), attempts: 20 });
export const order = defineWorkflow("order", { version: 1, shards: 1, input: z.null() });
export const note = defineMessage("custom.note", z.int());
export const price = defineTopic("price", z.int());
export const ticket = defineSession("ticket", {
  version: 1,
  shards: 1,
  history: "1h",
  state: z.int(),
  methods: { open: method, remind: { ...method, timeout: "1h" } },
});

/** The settings of a public gateway that publishes `pdf`. */
export const gateway = { listen: false, services: ["pdf"], anonymous: ["pdf"] };

export function renderOverHttp(node: Node): Promise<Response> {
  const init = { method: "POST", headers: { "content-type": "application/json" } };
  return node.get(publicGateway).fetch(
    new Request("http://localhost/api/services/pdf/render", init),
  );
}

/** What handlers use. */
export class Database {
  isDown = false;
  delayMs = 0;

  readonly query = async (): Promise<void> => {
    if (this.delayMs > 0) await new Promise((resolve) => setTimeout(resolve, this.delayMs));
    if (this.isDown) throw new Error("no database");
  };
}

/** The handlers of tickets, each of which sets a timer when it is opened. */
export function ticketHandlers(
  remind: () => Promise<void>,
  timer: object = {},
): SessionHandlers<typeof ticket> {
  return {
    create: () => 0,
    open(_, context) {
      context.state++;
      context.setTimer("reminder", { after: "5s", method: "remind", ...timer });
    },
    remind,
  };
}
