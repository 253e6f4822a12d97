// The templates of `mycnet new --plugin` pass their suites.
import balancer from "../../cli/new/templates/balancer.ts";
import discovery from "../../cli/new/templates/discovery.ts";
import memoryExchange from "../../cli/new/templates/memory_exchange.ts";
import sporeExchange from "../../cli/new/templates/spore_exchange.ts";
import transport from "../../cli/new/templates/transport.ts";
import * as suites from "../../testing.ts";
import { clusterTest as test } from "../harness/leaks.ts";

const config = { folder: "shared", intervalMs: 50 };

suites.transportConformance(transport, { test });
suites.discoveryConformance(discovery, { test, config });
suites.balancerConformance(balancer, { test });
suites.sporeExchangeConformance(sporeExchange, { test, config, replacesGossip: true });
suites.memoryExchangeConformance(memoryExchange, { test });
