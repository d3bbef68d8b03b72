"""Schemas, messages, users, ACLs and quotas: fills in each form as a person would, and looks at what it has changed."""

import json

from seed import HOSTILE

MONEY = {"type": "record", "name": "Money", "fields": [{"name": "cents", "type": "long"}, {"name": "currency", "type": "string"}]}
# JavaScript would round it.
LARGE = 2**53 + 1


def cluster():
    """What `every_form` expects, for `ottla apply`."""
    def order(*fields):
        schema = {"type": "record", "name": "Order", "doc": HOSTILE, "fields": [{"name": "id", "type": "long"}, {"name": "price", "type": "Money"}, *fields]}
        return {"schema": json.dumps(schema), "references": [{"name": "Money", "subject": "shop/money", "version": 1}]}
    versions = [order({"name": "items", "type": "int"}), order({"name": "items", "type": "long"}, {"name": "coupon", "type": ["null", "string"], "default": None})]
    return {"topics": [{"name": "orders", "partitions": 2}], "schemas": [
        {"subject": "shop/money", "compatibility": "full-transitive", "versions": [{"schema": json.dumps(MONEY)}]},
        {"subject": "orders-value", "versions": versions},
        {"subject": "clicks-value", "versions": [{"schema": 'syntax = "proto3"; message Click { string page = 1; }'}]},
    ]}


def every_form(run):
    run.browser.look(1440, 900, "light")
    for part in (schemas, messages, users, acls, quotas):
        part(run)


def shows(run, text, where="main"):
    run.browser.wait(f"document.querySelector('{where}')?.innerText.includes({json.dumps(text)})", f"{where} does not show {text}")


def pictures(run, name):
    for scheme, size, window in (("dark", "narrow", (390, 844)), ("dark", "wide", (1440, 900)), ("light", "wide", (1440, 900))):
        run.browser.look(*window, scheme)
        run.picture(f"{name}-{scheme}-{size}", whole=False)
        run.check(f"{name} {scheme} {size}")


def submit(run, button, picture="", ticked=(), **fields):
    browser = run.browser
    run.press(button)
    browser.wait("document.querySelector('dialog[open] form')", f"{button} opens no form")
    for name, text in fields.items():
        browser.evaluate(f"document.querySelector('dialog [name={name}]').value = {json.dumps(text)}")
    for value in ticked:
        browser.evaluate(f"document.querySelector('dialog [value={value}]').click()")
    if picture:
        pictures(run, picture)
    browser.evaluate("document.querySelector('dialog form').requestSubmit()")
    browser.wait("!document.querySelector('dialog')", f"the form of {button} stays open")


def schemas(run):
    run.page("schemas")
    shows(run, "3 subjects")
    pictures(run, "schemas")
    run.page("schemas/shop%2Fmoney")
    shows(run, "orders-value version 2")
    run.page("schemas/orders-value")
    shows(run, "2 lines added, 1 removed")
    shows(run, HOSTILE)
    pictures(run, "subject")


def messages(run):
    run.page("topics/orders/messages")
    order = {"id": LARGE, "price": {"cents": 1250, "currency": "EUR"}, "items": 2, "coupon": None}
    submit(run, "Produce message", "produce", key="customer-7", value=json.dumps(order), headers="source=console")
    shows(run, f'"id":{LARGE}')
    run.browser.evaluate("document.querySelector('tbody .link').click()")
    shows(run, f'"id": {LARGE}', "dialog")
    pictures(run, "decoded")


def users(run):
    run.page("users")
    submit(run, "Add user", user="alice", password="first", again="first")
    submit(run, "Set password", password="second", again="second")
    pictures(run, "users")
    submit(run, "Delete")
    shows(run, "There are no users")


def acls(run):
    run.page("acls")
    submit(run, "Add ACL", "add-acl", ("read", "write"), principal="alice", resource="orders")
    shows(run, "2 ACLs")
    submit(run, "Remove")
    shows(run, "1 ACL.")
    pictures(run, "acl-list")


def quotas(run):
    run.page("quotas")
    submit(run, "Add quota", "add-quota", user="alice", producer_byte_rate="1048576")
    submit(run, "Edit", producer_byte_rate="", consumer_byte_rate="2097152")
    shows(run, "2.00 MiB/s")
    pictures(run, "quotas")
    submit(run, "Remove")
    shows(run, "There are no quotas")


if __name__ == "__main__":
    print(json.dumps(cluster()))
