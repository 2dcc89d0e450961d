"""Fixtures for dashboard tests: clusters of real processes, and a headless Chromium.

    APUS_TEST_BINARY=.build/release-build/release/apus python3 -m pytest Tests/Cluster/Browser

Needs pytest, boto3, selenium, chromium-driver and chromium-headless-shell, which is Chromium without its user interface. Tests poll for
conditions instead of sleeping, with timeouts that are long enough for a busy machine.
"""

import os
import shutil

import pytest
from dashboard import Cluster, Page
from selenium import webdriver
from selenium.webdriver.chrome.service import Service

#: Otherwise most navigations start a renderer process, which costs more CPU time than a typical test.
SINGLE_RENDERER = (
    "--disable-site-isolation-trials",
    "--renderer-process-limit=1",
    "--disable-features=BackForwardCache,ProactivelySwapBrowsingInstance,RenderDocument,SpareRendererForSitePerProcess",
)


@pytest.fixture(scope="session")
def cluster(tmp_path_factory):
    """A shared cluster for tests that kill no nodes. Each test uses its own queues."""
    started = Cluster(tmp_path_factory.mktemp("cluster"), "--sqs")
    yield started
    started.run("down", "--wipe")


@pytest.fixture
def disposable_cluster(tmp_path):
    """A new cluster for a test that kills or pauses nodes."""
    started = Cluster(tmp_path)
    yield started
    started.run("down", "--wipe")


@pytest.fixture
def quorum_cluster(tmp_path):
    """A new cluster whose nodes stop starting tasks without a quorum."""
    started = Cluster(tmp_path, "--on-split", "stop")
    yield started
    started.run("down", "--wipe")


@pytest.fixture(scope="session")
def driver():
    options = webdriver.ChromeOptions()
    # Debian's wrapper in /usr/bin does not `exec`, so stopping it would leave the browser running.
    options.binary_location = shutil.which("chromium-headless-shell", path=f"/usr/lib/chromium:{os.environ['PATH']}")
    for argument in ("--no-sandbox", "--disable-gpu", "--disable-dev-shm-usage", "--window-size=1440,1000", *SINGLE_RENDERER):
        options.add_argument(argument)
    options.set_capability("goog:loggingPrefs", {"browser": "ALL", "performance": "ALL"})
    browser = webdriver.Chrome(options=options, service=Service(shutil.which("chromedriver")))
    yield browser
    browser.quit()


@pytest.fixture
def page(driver):
    driver.get("about:blank")
    # Rows under the pointer are not reordered, so move it away from where an earlier test left it.
    driver.execute_cdp_cmd("Input.dispatchMouseEvent", {"type": "mouseMoved", "x": 0, "y": 0})
    for kind in ("browser", "performance"):
        driver.get_log(kind)
    yield Page(driver)
    driver.execute_cdp_cmd("Emulation.clearDeviceMetricsOverride", {})
    driver.execute_cdp_cmd("Emulation.setEmulatedMedia", {"features": []})
