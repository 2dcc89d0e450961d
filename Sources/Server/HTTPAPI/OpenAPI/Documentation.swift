import ApusDigests
import ApusPrimitives
import ApusService
import ApusWebServer
import Foundation
import HTTPTypes

/// The API reference at `/docs`, generated from the routes. The page loads no other resources, and is readable without
/// JavaScript.
enum Documentation {
    static let response = Response(
        status: .ok,
        headers: [.contentType: "text/html; charset=utf-8", .contentSecurityPolicy: contentSecurityPolicy],
        body: Array(page.utf8))

    private static var contentSecurityPolicy: String {
        let hash = Data(SHA256.digest(of: Array(DocumentationAssets.script.utf8))).base64EncodedString()
        return "default-src 'none'; style-src 'unsafe-inline'; script-src 'sha256-\(hash)'; frame-ancestors 'none'"
    }

    private static var page: String {
        let sections = Route.Section.allCases.map(renderRouteSection) + [schemas, errors]
        let links = (Route.Section.allCases.map(\.rawValue) + ["Schemas", "Errors"]).map {
            "<a href=\"#\(anchorID(for: $0))\">\($0)</a>"
        }
        return """
            <!doctype html>
            <html lang="en">
            <head>
            <meta charset="utf-8">
            <meta name="viewport" content="width=device-width">
            <title>Apus HTTP API</title>
            <style>\(DocumentationAssets.style)</style>
            </head>
            <body>
            <nav><a class="home" href="./">Apus</a>\(links.joined())</nav>
            <main>
            <h1>HTTP API</h1>
            <p>Send any request to any node. Requests and responses are JSON, and <a href="#errors">errors</a> follow RFC 9457.
            If the cluster requires authentication, add the header <code>Authorization: Bearer TOKEN</code>.
            This reference is also available as an <a href="openapi.json">OpenAPI document</a>.</p>
            <input id="filter" type="search" placeholder="Filter by path, description or field" aria-label="Filter" hidden>
            <p id="no-match" hidden>Nothing matches this filter.</p>
            \(sections.joined(separator: "\n"))
            </main>
            <script>\(DocumentationAssets.script)</script>
            </body>
            </html>
            """
    }

    private static func anchorID(for title: String) -> String {
        String(title.lowercased().map { $0.isLetter ? $0 : "-" })
    }

    private static func renderSection(title: String, summary: String, contentHTML content: String) -> String {
        "<section>\n<h2 id=\"\(anchorID(for: title))\">\(title)</h2>\n<p>\(HTML.renderDescription(summary))</p>\n\(content)</section>"
    }

    private static func renderRouteSection(_ section: Route.Section) -> String {
        let routes = Route.all.filter { $0.section == section && $0.replacedBy == nil }
        return self.renderSection(
            title: section.rawValue, summary: section.summary, contentHTML: routes.map(renderRoute).joined())
    }

    private static var schemas: String {
        let entries = Schemas.all.indexSorted { $0.key < $1.key }.map { name, schema in
            "<details class=\"entry\">\n<summary><code>\(name)</code></summary>\n"
                + "<div id=\"schema-\(name)\">\(SchemaHTML.fieldTable(of: schema))</div>\n</details>\n"
        }
        return renderSection(
            title: "Schemas", summary: "The fields of request and response bodies.", contentHTML: entries.joined())
    }

    private static var errors: String {
        let rows = Problem.Kind.allCases.map { kind in
            "<tr class=\"entry\" id=\"\(kind.rawValue)\"><td><code>\(kind.rawValue)</code></td>"
                + "<td>\(kind.status.code)</td><td>\(HTML.escaped(kind.title))</td></tr>\n"
        }
        return renderSection(
            title: "Errors",
            summary: "The `type` of an error response links to one of these rows, and its `detail` explains the cause.",
            contentHTML: "<table>\n\(rows.joined())</table>\n")
    }

    private static func renderRoute(_ route: Route) -> String {
        let operation = route.operation
        var html = "<details class=\"entry\">\n<summary><b>\(route.method.rawValue)</b> "
        html +=
            "<code>\(HTML.escaped(route.path))</code> <span>\(HTML.renderDescription(operation.summary))</span></summary>\n"
        // Put the anchor ID on a child of `<details>` and not on `<details>` itself. When a link is followed, browsers
        // expand a `<details>` element only if the link's target is inside it.
        html += "<pre id=\"operation-\(operation.id)\">\(HTML.escaped(curlCommand(for: route)))</pre>\n"
        html += "<p>\(usageNotes(for: route).joined(separator: " "))</p>\n"
        if !route.parameters.isEmpty {
            html += "<h3>Parameters</h3>\n"
            html += HTML.renderTable(
                rows: route.parameters.map {
                    [
                        "<code>\($0.name)</code> <small>\($0.location)</small>",
                        SchemaHTML.typeDescription(of: $0.schema),
                        HTML.renderDescription($0.description),
                    ]
                })
        }
        if let body = operation.body, let schema = Schemas.all[body] {
            html += "<h3>Request body\(operation.isBodyOptional ? " (optional)" : "")</h3>\n"
            html += SchemaHTML.fieldTable(of: schema)
        }
        let successes = operation.responses.map {
            [
                "\($0.status)", $0.schema.map(SchemaHTML.link) ?? ($0.status == 204 ? "" : $0.mediaType),
                HTML.renderDescription($0.description),
            ]
        }
        let failures = operation.problems.indexSorted { $0.status.code < $1.status.code }.map {
            ["\($0.status.code)", "<a href=\"#\($0.rawValue)\">\($0.rawValue)</a>", HTML.escaped($0.title)]
        }
        return html + "<h3>Responses</h3>\n" + HTML.renderTable(rows: successes + failures) + "</details>\n"
    }

    private static func usageNotes(for route: Route) -> [String] {
        var notes: [String] =
            switch route.scope {
            case .none: ["Needs no token."]
            case .any: ["Accepts a token with any scope."]
            default: ["Token scope: \(route.scope.text)."]
            }
        let deprecated = Route.all.filter { $0.replacedBy == route.path && $0.method == route.method }
        notes += route.aliases.map { "Alias: <code>\($0)</code>." }
        notes += deprecated.map { "Replaces the deprecated <code>\($0.path)</code>." }
        if route.method == .get, !route.path.contains("{") {
            // The link is relative, so that it works below a proxy's path prefix.
            notes.append("<a href=\".\(route.path)\">Open in the browser</a>")
        }
        return notes
    }

    private static func curlCommand(for route: Route) -> String {
        let body = route.operation.body.map { " --json '\(examples[$0] ?? "{}")'" } ?? ""
        let method = route.method.rawValue == (body.isEmpty ? "GET" : "POST") ? "" : " -X \(route.method.rawValue)"
        return "curl\(method)\(body) 'localhost:8000\(route.path)'"
    }

    /// Example request bodies, by schema name.
    private static let examples = [
        "Submission": #"{"task_type": "echo", "payload": {"order": 7}}"#,
        "Batch": #"[{"task_type": "echo"}, {"task_type": "echo"}]"#, "Change": #"{"priority": 9}"#,
        "LetterFilter": #"{"queue": "default"}"#, "QueueChange": #"{"rate_limit": 5}"#,
        "Workflow": #"{"chain": [{"task_type": "echo"}, {"task_type": "echo"}]}"#,
        "ScheduleDraft": #"{"interval": 60, "task": {"task_type": "echo"}}"#,
        "NewSubscription": ##"{"topic": "orders.#", "task": {"task_type": "echo"}}"##,
        "TokenDraft": #"{"scopes": ["submit"]}"#, "Message": #"{"payload": {"order": 7}}"#,
    ]
}
