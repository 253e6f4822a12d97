// A React page with a live list, and no retry code.
import { client } from "@mycnet/client";
import { useLive } from "@mycnet/client/react";
import { createElement, StrictMode } from "react";
import { createRoot } from "react-dom/client";

const desk = client("/services/desk", { token: () => globalThis.issueToken() });

function Tickets() {
  const { data = [], status, error } = useLive((options) => desk.mine(undefined, options), []);
  return createElement("p", { title: error?.code }, `${status}: ${data.join()}`);
}

createRoot(document.body).render(createElement(StrictMode, null, createElement(Tickets)));
