import assert from "node:assert/strict";
import { z } from "zod";
import { defineService } from "../../../mod.ts";
import { clusterTest } from "../../harness/leaks.ts";
import { openShop, shop, token } from "./shop.ts";

const kiosk = defineService("kiosk", {
  version: 1,
  methods: { buy: { input: z.int(), output: z.int() } },
  errors: { soldOut: shop.errors.soldOut },
  httpStatuses: { soldOut: 409 },
});

clusterTest("an error that passed through a service has that service's status", async () => {
  await using it = await openShop({ services: ["kiosk"] });
  it.front.serve(kiosk, { buy: (count) => it.front.client(shop).buy(count) }, {
    authorize: () => true,
  });
  const response = await fetch(`${it.gateway.address}/services/kiosk/buy`, {
    method: "POST",
    headers: { "authorization": `Bearer ${token}`, "content-type": "application/json" },
    body: "10",
  });
  const { error, data, detail } = await response.json();
  assert.deepEqual([response.status, error, data], [409, "soldOut", { left: 9 }]);
  assert.equal(detail, "kiosk/buy: soldOut"); // It names no inner service and no node.
});
