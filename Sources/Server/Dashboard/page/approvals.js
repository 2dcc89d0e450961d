// Approvals and signals. Both are tasks of the type apus.wait, which stay blocked until a client completes them.

import { button, dialog, field, get, h, jsonField, jsonViewer, Problem, send, statusText, toast } from "./common.js";

// Shows the task's payload, which usually describes the request, and sends the decision. The first decision wins.
async function openDecisionDialog(id, { action, route, kind, explanation, input, body, confirmation }) {
  const { payload } = await get(["tasks", id]);
  async function run() {
    const { recorded, status } = await send("POST", ["tasks", id, route], body());
    toast(
      recorded
        ? confirmation
        : `Your decision was not recorded, because the task had already finished (status: ${statusText(status)})`,
    );
  }
  // The dialog is not awaited, so that the button that opened it can be updated in the meantime.
  dialog({
    title: `${action} this task?`,
    body: [h("p", explanation), payload !== "null" && jsonViewer("Payload", payload), input],
    actions: [{ label: action, kind, run }],
  });
}

function approve({ id }) {
  const result = jsonField("Result", "true");
  return openDecisionDialog(id, {
    action: "Approve",
    route: "complete",
    kind: "primary",
    confirmation: "Task approved",
    input: result.element,
    explanation: "The task completes, and the tasks that depend on it receive this result.",
    body: () => ({ result: result.read() }),
  });
}

function reject({ id }) {
  const reason = field("Reason (optional)", { placeholder: "" });
  return openDecisionDialog(id, {
    action: "Reject",
    route: "fail",
    kind: "danger",
    confirmation: "Task rejected",
    input: reason,
    explanation:
      "The task fails without retries. If it is a workflow step, the workflow handles it like any other failed step.",
    body: () => ({ message: reason.lastChild.value.trim() || "rejected in the dashboard" }),
  });
}

export const approvalButtons = (task, size = "") => [
  button("Approve", () => approve(task), `primary needs-submit ${size}`),
  button("Reject", () => reject(task), `needs-submit ${size}`),
];

function sendSignal(knownName) {
  const name = field("Signal name", { value: knownName, placeholder: "order-7-paid" }),
    content = jsonField("Value", "true");
  async function run() {
    const signal = name.lastChild.value;
    if (!signal.trim()) throw new Problem({ title: "Missing name", detail: "enter the name of the signal" });
    const { recorded } = await send("POST", ["signals", signal], content.read());
    toast(recorded ? `Sent signal ${signal}` : `Signal ${signal} was already sent, so the new value was ignored`);
  }
  dialog({
    title: "Send signal",
    body: [h("p", "Every task that waits for this signal receives the value."), name, content.element],
    actions: [{ label: "Send signal", kind: "primary", run }],
  });
}

export const signalButton = (name, kind = "") => button("Send signal", () => sendSignal(name), `needs-submit ${kind}`);
