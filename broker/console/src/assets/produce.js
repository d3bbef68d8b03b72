// The form that writes one message to a topic.

import { get, part, post } from "./api.js";
import { choice, field, form, pairs, toast } from "./dialog.js";
import { h } from "./dom.js";
import { count, schemaType } from "./format.js";

/** The fields for a key or a value, and `read()`, which gives it as the API takes it. */
function content(title, input, schema) {
  const formats = [...(schema ? [["json", `JSON, encoded as ${schemaType(schema.type)} (version ${schema.version})`]] : []), ["text", "text"], ["base64", "base64-encoded bytes"], ["null", "null"]];
  const format = choice(`${input.name}_format`, formats, { onchange: () => (input.disabled = format.value === "null") });
  return { fields: [field(title, input), field(`${title} format`, format)], read: () => (input.disabled ? null : { [format.value]: input.value }) };
}

/** Asks for a message and writes it; gives whether it did. */
export async function produce(topic, partitions) {
  // Text and bytes can be written even if the registry does not answer.
  const { key: keySchema, value: valueSchema } = await get(`/topics/${part(topic)}/schemas`).catch(() => ({}));
  const key = content("Key", h("input", { type: "text", name: "key", placeholder: "none", spellcheck: "false", autocomplete: "off" }), keySchema);
  const value = content("Value", h("textarea", { name: "value", rows: 8, spellcheck: "false", autofocus: true }), valueSchema);
  const done = await form({
    title: `Produce a message to ${topic}`,
    action: "Produce",
    broad: true,
    fields: [
      h("div", { class: "pair" }, key.fields), value.fields[0],
      h("div", { class: "pair" }, value.fields[1], field("Partition", h("input", { type: "number", name: "partition", min: 0, max: partitions - 1, placeholder: "chosen by the key" }))),
      field("Headers", h("textarea", { name: "headers", spellcheck: "false" }), "One name=value per line."),
    ],
    submit: ({ elements }) => post(`/topics/${part(topic)}/messages`, {
      key: elements.key.value === "" ? null : key.read(), value: value.read(),
      // Line by line, because a name may occur several times.
      headers: elements.headers.value.split("\n").flatMap((line) => Object.entries(pairs(line))),
      partition: elements.partition.value === "" ? null : Number(elements.partition.value),
    }),
  });
  if (done) toast(`The message is in partition ${done.partition} at offset ${count(done.offset)}.`);
  return Boolean(done);
}
