import assert from "node:assert/strict";
import type { NodeType } from "./identity.ts";
import {
  type ActionDetails,
  type ActionKind,
  type AllowRule,
  NodePermissions,
  sendClasses,
  trustOf,
} from "./policy.ts";
import { callersRefusal } from "./policy/rules.ts";

const node = (type: NodeType, id = "x") => ({ type, id });
const refusalOf = (allow, actor, act, what) =>
  new NodePermissions({ allow }, actor).decide(act, what).refusal;

Deno.test("by default a client calls and reports, and full nodes may do everything", () => {
  const allowed = (type: NodeType) =>
    sendClasses.filter((it) => refusalOf([], node(type), "send", it) === undefined);
  assert.deepEqual(allowed("hyphae"), ["service", "health", "bulk"]);
  for (const type of ["sclerotia", "rhizomorph"] as const) {
    assert.deepEqual(allowed(type), sendClasses);
    assert.equal(refusalOf([], node(type), "serve", "bank"), undefined);
  }
  assert.equal(
    refusalOf([], node("hyphae"), "serve", "bank"),
    '"x" is a hyphae, which may not serve "bank" unless this node\'s policy allows it',
  );
  assert.match(refusalOf([], node("hyphae"), "send", "consensus")!, /class "consensus"/);
});

Deno.test("a rule allows what it names to whom it names, and nothing else", () => {
  const rules: AllowRule[] = [
    { types: ["hyphae"], nodes: ["cam-1"], serve: ["camera"] },
    { nodes: ["probe"], send: ["*"] },
  ];
  const may = (id: string, act: "send" | "serve", what: string) =>
    refusalOf(rules, node("hyphae", id), act, what) === undefined;
  assert.equal(may("cam-1", "serve", "camera"), true);
  assert.equal(may("cam-1", "serve", "bank"), false);
  assert.equal(may("cam-2", "serve", "camera"), false);
  assert.equal(may("cam-1", "send", "resource"), false);
  assert.equal(may("probe", "send", "resource"), true);
  assert.equal(may("probe", "serve", "camera"), false);
});

Deno.test("a service is called by whom it names: by type, by id, and by certified tags", () => {
  const allow = [{ nodes: ["cam-1"] }, {
    types: ["rhizomorph" as const],
    tags: { role: "teller" },
  }];
  const may = (type: NodeType, id: string, tags: Record<string, string> = {}) =>
    callersRefusal(allow, { type, id, tags }, "bank") === undefined;
  assert.equal(may("hyphae", "cam-1"), true);
  assert.equal(may("hyphae", "cam-2"), false);
  assert.equal(may("rhizomorph", "x"), false);
  assert.equal(may("rhizomorph", "x", { role: "teller", more: "1" }), true);
  assert.equal(may("sclerotia", "x", { role: "teller" }), false);
  const anybody = [{ tags: { role: "teller" } }];
  const node = { cluster: "test", type: "hyphae", id: "x" } as const;
  assert.equal(callersRefusal(anybody, { ...node, tags: { role: "teller" } }, "bank"), undefined);
  assert.match(
    callersRefusal(anybody, { ...node, tags: {} }, "bank")!,
    /"x" \(hyphae\) is not allowed to call/,
  );
  assert.notEqual(callersRefusal([], { ...node, tags: {} }, "bank"), undefined);
});

const tags = { role: "meter" };

/** Returns a function that asks about a tagged worker under one confining rule. */
function confined(grants: AllowRule, id = "m.1") {
  const allow = [{ tags, only: true, ...grants }];
  const permissions = new NodePermissions({ allow }, { type: "rhizomorph", id, tags });
  return (kind: ActionKind, name: string, details?: ActionDetails) =>
    permissions.decide(kind, name, details).refusal === undefined;
}

Deno.test("a rule with only confines the workers and clients that may have its tags", () => {
  const rules = { allow: [{ tags, only: true }] };
  const isConfined = (type: "sclerotia" | "hyphae", tags?: Record<string, string>) =>
    new NodePermissions(rules, { type, id: "x", tags }).isConfined;
  assert.ok(isConfined("hyphae", tags));
  assert.ok(isConfined("hyphae", undefined), "its tags are unknown");
  assert.ok(!isConfined("hyphae", { role: "till" }));
  assert.ok(!isConfined("sclerotia", tags));
  assert.ok(!isConfined("hyphae", { ...tags, "mycnet.operator": "true" }));
});

Deno.test("unknown tags grant nothing", () => {
  const rules = { allow: [{ tags, serve: ["meter"] }] };
  const permissions = new NodePermissions(rules, { type: "hyphae", id: "x" });
  assert.notEqual(permissions.decide("serve", "meter").refusal, undefined);
});

Deno.test("serve includes host and work, unless the node is confined", () => {
  const node = { type: "hyphae", id: "x", tags } as const;
  const open = new NodePermissions({ allow: [{ serve: ["emails"] }] }, node);
  assert.deepEqual(open.decide("work", "emails"), { rule: "allow[0]" });
  assert.deepEqual(open.decide("host", "emails"), { rule: "allow[0]" });
  const may = confined({ serve: ["*"] });
  assert.deepEqual([may("serve", "a"), may("host", "a"), may("work", "a")], [true, false, false]);
});

Deno.test("a call's pattern selects methods and keys, and the id is plain text", () => {
  const may = confined({ call: ["settings/get:{id}", "log-*:{id}/*", "clock/now"] });
  assert.ok(may("call", "settings", { method: "get", key: "m.1" }));
  for (const key of ["mx1", "m.10", "{id}", "*", undefined]) {
    assert.ok(!may("call", "settings", { method: "get", key }), key);
  }
  assert.ok(!may("call", "settings", { method: "put", key: "m.1" }));
  assert.ok(may("call", "log-a", { method: "put", key: "m.1/a:b/c" }));
  assert.ok(!may("call", "log-a", { method: "put", key: "m.10/a" }));
  assert.ok(may("call", "clock", { method: "now" }));
  assert.ok(!may("call", "clocks", { method: "now" }));
});

Deno.test("the parts of a pattern do not overlap", () => {
  const may = confined({ lock: ["ab*ba", "x*y*y"] });
  const names = ["aba", "abba", "xy", "xyy"];
  assert.deepEqual(names.map((it) => may("lock", it)), [false, true, false, true]);
});

Deno.test("a dot in a topic's parameter or in an id starts no new part", () => {
  const may = confined({ publish: ["reading.*.{id}", "log.*"] });
  const name = "reading.{site}.{device}";
  assert.ok(may("publish", name, { params: ["a.b", "m.1"] }));
  assert.ok(!may("publish", name, { params: ["a.m", "1"] }));
  assert.ok(may("publish", "log.{a}.{b}", { params: ["x", "y"] }), "a last * takes the rest");
  assert.ok(!may("publish", "log", { params: [] }));
  assert.ok(!may("subscribe", name, { params: ["a", "m.1"] }));
});

Deno.test("a confined node lists only the types whose keys it may all call", () => {
  const may = confined({ read: ["sessions"], call: ["a", "b:{id}", "c/get"] });
  const types = ["a", "b", "c", "d"];
  assert.deepEqual(types.filter((sessionType) => may("read", "sessions", { sessionType })), ["a"]);
});

Deno.test("a grant does not lift a service's list of callers", () => {
  const rules = { allow: [{ only: true, call: ["bank"] }], callers: { bank: [{ nodes: ["y"] }] } };
  const permissions = new NodePermissions(rules, { type: "hyphae", id: "x", tags });
  assert.equal(permissions.decide("call", "bank").rule, "callers.bank");
});

Deno.test("the entry that a refusal names allows the action", () => {
  const actions: [ActionKind, string, ActionDetails][] = [
    ["call", "settings", { method: "get", key: "m.1/a" }],
    ["store", "a/b", { method: "write", key: "m.1" }],
    ["publish", "reading.{device}", { params: ["m.1"] }],
    ["send", "custom", { messageClass: "service", route: "alarm" }],
    ["lock", "door:m.1", {}],
  ];
  const node = { type: "rhizomorph", id: "m.1", tags } as const;
  for (const [kind, name, details] of actions) {
    const { remedy } = new NodePermissions({ allow: [{ only: true }] }, node)
      .decide(kind, name, details);
    const grant = JSON.parse(`{${/^add (.*) to that rule$/.exec(remedy!)![1]}}`);
    assert.ok(confined(grant)(kind, name, details), remedy);
  }
});

Deno.test("a call that is refused before its key is known gets an entry that matches, with a warning", () => {
  const node = { type: "rhizomorph", id: "m-1", tags } as const;
  const { remedy } = new NodePermissions({ allow: [{ only: true }] }, node)
    .decide("call", "settings", { method: "put", key: null });
  assert.match(remedy!, /^add "call": \["settings\/put"\] to that rule; it covers all keys/);
});

Deno.test("a client that queries is told how a script can", () => {
  const permissions = new NodePermissions({ allow: [] }, node("hyphae"));
  assert.match(permissions.decide("read", "sessions").remedy!, /operator: true/);
});

Deno.test("a pattern needs each of its parts, and a topic's name needs no parameters", () => {
  const may = confined({ lock: ["*-job-*"], publish: ["log.*"] });
  assert.deepEqual([may("lock", "a-job-b"), may("lock", "a-task-b")], [true, false]);
  assert.deepEqual([may("publish", "log.{level}"), may("publish", "audit.x")], [true, false]);
});

Deno.test("a wildcard grants every view except users' data", () => {
  const may = confined({ read: ["*"] });
  assert.deepEqual([may("read", "logs"), may("read", "sessions")], [true, false]);
});

Deno.test("a message is granted by its name with its route, or by its class", () => {
  const may = confined({ send: ["custom.ping", "service.message/mail", "bulk"], lock: ["bulk"] });
  assert.equal(may("send", "custom", { route: "ping" }), true);
  assert.equal(may("send", "custom", { route: "pong" }), false);
  assert.equal(may("send", "service.message", { route: "mail" }), true);
  assert.equal(may("send", "query", { messageClass: "bulk" }), true);
  assert.equal(may("lock", "other", { messageClass: "bulk" }), false);
});

Deno.test("a confined node needs no rule for a frame whose handler checks it", () => {
  const may = confined({});
  assert.deepEqual([may("send", "service.call"), may("send", "query")], [true, false]);
});

Deno.test("trust is the certificate's tag, 0 if that is invalid, or else the type's", () => {
  const tagged = ["7", "100", "101", "high"].map((trust) => trustOf("sclerotia", { trust }));
  assert.deepEqual([...tagged, trustOf("rhizomorph")], [7, 100, 0, 0, 50]);
});

Deno.test("no rule lets a worker take part in consensus, or a client hold memory", () => {
  const rules = { allow: [{ serve: ["*"], hold: ["*"] }] };
  const decide = (type, kind, name) => new NodePermissions(rules, node(type)).decide(kind, name);
  assert.equal(decide("rhizomorph", "serve", "mycnet.coordination").rule, "fixed");
  const { rule, remedy } = decide("hyphae", "hold", "region");
  assert.deepEqual([rule, remedy], ["fixed", undefined]);
});

Deno.test("a list of callers restricts only calls, and its refusal says where the list is", () => {
  const allow = [{ nodes: ["y"] }];
  const permissions = new NodePermissions({ allow: [], callers: { bank: allow } }, node("hyphae"));
  assert.match(permissions.decide("call", "bank").remedy!, /to plugins.policy.callers.bank$/);
  assert.match(permissions.decide("call", "shop", { allow }).remedy!, /to the service's allow/);
  for (const kind of ["call", "publish", "subscribe", "relay", "store", "lock"] as const) {
    const { refusal } = permissions.decide(kind, "bank");
    assert.equal(refusal !== undefined, kind === "call", kind);
  }
});

Deno.test("a node's patterns are compiled once, however often it is checked", () => {
  let compiled = 0;
  const rule = {
    get serve() {
      compiled++;
      return ["other"];
    },
  };
  const permissions = new NodePermissions({ allow: [rule] }, node("hyphae"), [rule]);
  permissions.decide("serve", "bank");
  permissions.decide("serve", "bank");
  assert.equal(compiled, 2);
});

Deno.test("a refusal names a method and a key only where a pattern can have them", () => {
  const permissions = new NodePermissions({ allow: [{ only: true }] }, node("rhizomorph"));
  const { remedy } = permissions.decide("lock", "nightly", { method: "write", key: "k" });
  assert.equal(remedy, 'add "lock": ["nightly"] to that rule');
});
