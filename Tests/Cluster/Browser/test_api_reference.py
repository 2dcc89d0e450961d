"""The API reference at /docs."""

import pytest


@pytest.fixture
def reference(page, cluster):
    address = next(iter(cluster.address.values()))
    page.driver.get(f"{address}/docs")
    return address


def visible_routes(page):
    return page.script("return [...document.querySelectorAll('summary > code')].filter(e => e.checkVisibility()).map(e => e.textContent)")


def test_the_filter_finds_a_route_by_a_field_of_its_request(page, reference):
    everything = visible_routes(page)
    page.find("#filter")[0].send_keys("POST ordering_key")
    assert "/api/tasks" in visible_routes(page)
    assert "/livez" not in visible_routes(page)

    page.find("#filter")[0].send_keys(" no-such-word")
    assert visible_routes(page) == []
    assert page.find("#no-match")[0].is_displayed()

    page.find("nav a[href='#queues']")[0].click()
    assert visible_routes(page) == everything
    assert page.errors() == []


def test_examples_use_the_address_of_the_node(page, reference):
    assert f"curl '{reference}/api/cluster'" in page.script("return [...document.querySelectorAll('pre')].map(e => e.textContent)")


@pytest.mark.parametrize("width", [390, 1440])
def test_no_name_is_split_across_lines_and_nothing_overflows(page, reference, width):
    page.emulate_screen(width, "light")
    page.script("for (const entry of document.querySelectorAll('details')) entry.open = true")
    assert page.script("return document.documentElement.scrollWidth <= innerWidth")
    split = page.script("""return [...document.querySelectorAll('td:first-child code')]
        .filter(e => e.getClientRects().length > 1).map(e => e.textContent)""")
    assert split == []
