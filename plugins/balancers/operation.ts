/**
 * A balancer that delegates to a different balancer for each method. For example, a report goes to
 * an idle node, and a lookup goes to the node that has it cached.
 */
import { z } from "zod";
import {
  type Balancer,
  balancer,
  definePlugin,
  healthSources,
  type Host,
  live,
  type Plugin,
  type Selection,
  type Services,
  services,
} from "../../core/mod.ts";
import { adaptiveExponents, byCost } from "../shared/calls/balancing.ts";

/** How long servers have to appear before a method counts as unknown. */
const graceMs = 10_000;

/** Logs each key of `methods` that names no served method. */
function warnOfUnknownMethods(
  host: Host,
  keys: readonly string[],
  providers: Iterable<Pick<Services, "list">>,
): Disposable {
  return host.after(graceMs, () => {
    const unknown = new Set(keys);
    for (const { service } of [...providers].flatMap((it) => it.list())) {
      for (const { name } of service.methods) {
        unknown.delete(name);
        unknown.delete(`${service.name}/${name}`);
      }
    }
    for (const method of unknown) {
      host.log.warn("A balancer is configured for a method that no service has.", {
        method,
        remedy: "Correct this key of `methods`, unless the method is yet to be deployed.",
      });
    }
  });
}

/** The `operation` balancer plugin. */
const plugin: Plugin<Balancer> = definePlugin({
  name: "operation",
  summary: "Selects a different balancer for each method.",
  provides: balancer,
  needs: { balancers: live(balancer), services: live(services) },
  config: z.strictObject({
    methods: z.record(z.string(), z.string()).default({}).describe(
      'Balancer ids by "service/method", or by method name for any service.',
    ),
    otherwise: z.string().default("adaptive").describe(
      "The id of the balancer for methods not listed in `methods`.",
    ),
  }).meta({ "x-remote": ["methods", "otherwise"] }),
  setup({ id, config: { methods, otherwise }, needs, host, contribute, own }): Balancer {
    const { balancers } = needs;
    const rules = new Map(Object.entries(methods));
    own(warnOfUnknownMethods(host, [...rules.keys()], needs.services));
    const fallback = byCost(id, () => adaptiveExponents, () => host.random());
    const running = (name: string) =>
      name === id ? undefined : balancers.entries().find(({ plugin }) => plugin === name)?.value;
    const ruleOf = ({ subject, method = "" }: Selection): Balancer =>
      running(rules.get(`${subject}/${method}`) ?? rules.get(method) ?? otherwise) ?? fallback;
    contribute(healthSources, () => {
      const missing = [...rules.values(), otherwise].find((it) => running(it) === undefined);
      if (missing === undefined) return { status: "healthy" };
      const reason =
        `balancer ${JSON.stringify(missing)} is not running: configure it under plugins; until ` +
        "then its methods use adaptive balancing";
      return { status: "degraded", reason };
    });
    const observeAttempt: Balancer["observeAttempt"] = (candidate, selection) =>
      ruleOf(selection).observeAttempt?.(candidate, selection);
    let known: unknown;
    let isObserving = false;
    return {
      id,
      // Observed calls cost more, so this is absent unless one of the named balancers needs it.
      get observeAttempt() {
        if (known !== balancers.entries()) {
          known = balancers.entries();
          isObserving = [...rules.values(), otherwise].some((it) => running(it)?.observeAttempt);
        }
        return isObserving ? observeAttempt : undefined;
      },
      predictLatency: (candidate, selection) =>
        ruleOf(selection).predictLatency?.(candidate, selection),
      among: (selection) => ruleOf(selection).among?.(selection) ?? "linked",
      select: (candidates, selection) => ruleOf(selection).select(candidates, selection),
      cost: (candidate, selection) => ruleOf(selection).cost?.(candidate, selection) ?? 0,
    };
  },
});
export default plugin;
