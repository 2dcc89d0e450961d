import HTTPTypes
import Testing

@testable import ApusHTTPAPI

@Suite struct DocumentationPageTests {
    let api = RouteHarness()

    @Test func pageListsEveryRouteAndErrorAndLoadsNoResources() async throws {
        let page = try await api(.get, "/docs")
        #expect(page.headers[.contentType] == "text/html; charset=utf-8")
        let html = page.text
        let loadsSomething = html.contains(" src=") || html.contains("<link") || html.contains("href=\"http")
        #expect(!loadsSomething)
        #expect(Route.all.map(\.path).filter { !html.contains("<code>\($0)</code>") } == [])
        #expect(Problem.Kind.allCases.filter { !html.contains("id=\"\($0.rawValue)\"") } == [])
    }

    @Test func everyInternalLinkHasOneTarget() async throws {
        let html = try await api(.get, "/docs").text
        func values(after prefix: String) -> [Substring] {
            html.split(separator: prefix).dropFirst().map { $0.prefix { $0 != "\"" } }
        }
        let targets = values(after: " id=\"")
        let (targetCount, distinctCount) = (targets.count, Set(targets).count)
        #expect(targetCount == distinctCount)
        let broken = Set(values(after: "<a href=\"#")).subtracting(targets)
        #expect(broken.isEmpty)
    }

    @Test func descriptionsAreHTMLEscaped() {
        #expect(HTML.renderDescription("Use `<b>` & more.") == "Use <code>&lt;b&gt;</code> &amp; more.")
    }
}
