import ApusAPIModel
import ApusPrimitives
import HTTPTypes

/// The page `/docs`, which shows the routes, schemas and problems, and needs no scripts.
enum Documentation {
    static let docs: String = page(title: "Apus: the HTTP API", body: body)

    private static let body: String = {
        let groups = Dictionary(grouping: Route.all, by: group).sorted {
            (place($0.key), $0.key) < (place($1.key), $1.key)
        }
        var html = "<nav>\n<a class=\"home\" href=\"./\">Apus</a>\n"
        for (name, _) in groups { html += "<a href=\"#\(name)\">\(words(name))</a>\n" }
        html += "<a href=\"#schemas\">schemas</a>\n<a href=\"#problems\">problems</a>\n</nav>\n<main>\n"
        html += "<h1>The HTTP API</h1>\n<p>JSON in, JSON out, UTF-8. Errors are application/problem+json "
        html += "(RFC 9457). The same for programs: <a href=\"openapi.json\">/openapi.json</a>.</p>\n"
        for (name, routes) in groups {
            html += "<h2 id=\"\(name)\">\(words(name))</h2>\n"
            for route in routes { html += section(of: route) }
        }
        html += "<h2 id=\"schemas\">schemas</h2>\n"
        for (name, schema) in Schemas.all.sorted(by: { $0.key < $1.key }) { html += section(of: schema, name) }
        html += "<h2 id=\"problems\">problems</h2>\n<table>\n"
        for kind in Problem.Kind.allCases {
            html += "<tr id=\"\(kind.rawValue)\"><td>\(kind.status.code)</td><td><code>\(kind.rawValue)</code></td>"
            html += "<td>\(escaped(kind.title))</td></tr>\n"
        }
        return html + "</table>\n</main>\n"
    }()

    private static func group(of route: Route) -> String {
        let parts = route.path.split(separator: "/")
        return parts.count > 1 && parts[0] == "api" ? String(parts[1]) : "others"
    }

    private static func words(_ group: String) -> String { String(group.map { $0 == "-" ? " " : $0 }) }

    /// What people look for first comes first.
    private static func place(_ group: String) -> Int {
        let first = ["tasks", "dead-letters", "queues", "workflows", "schedules"]
        return group == "others" ? first.count + 1 : first.firstIndex(of: group) ?? first.count
    }

    private static func section(of route: Route) -> String {
        let operation = route.operation
        // Browsers open what has the target of a link inside.
        var html = "<details>\n<summary><b>\(route.method.rawValue)</b> "
        html += "<code>\(escaped(route.path))</code> <span>\(escaped(operation.summary))</span></summary>\n"
        html += "<pre id=\"\(operation.id)\">\(escaped(line(for: route)))</pre>\n"
        if !route.aliases.isEmpty {
            html += "<p>Also at \(route.aliases.map { "<code>\($0)</code>" }.joined(separator: ", ")).</p>\n"
        }
        html += "<table>\n"
        if route.scope != .none { html += "<tr><td>token</td><td>\(route.scope.text)</td><td></td></tr>\n" }
        for parameter in operation.parameters {
            html += "<tr><td>\(parameter.place)</td><td><code>\(parameter.name)</code></td>"
            html += "<td>\(escaped(parameter.description)) \(type(of: parameter.schema))</td></tr>\n"
        }
        if let body = operation.body { html += "<tr><td>body</td><td>\(link(body))</td><td></td></tr>\n" }
        for answer in operation.answers {
            html += "<tr><td>\(answer.status)</td><td>\(answer.schema.map(link) ?? escaped(answer.mediaType))</td>"
            html += "<td>\(escaped(answer.description))</td></tr>\n"
        }
        for kind in operation.problems {
            html += "<tr><td>\(kind.status.code)</td><td><a href=\"#\(kind.rawValue)\">\(kind.rawValue)</a></td>"
            html += "<td>\(escaped(kind.title))</td></tr>\n"
        }
        return html + "</table>\n</details>\n"
    }

    /// The same in a shell.
    private static func line(for route: Route) -> String {
        let body = route.operation.body.map { " --json '\(examples[$0] ?? "{}")'" } ?? ""
        let method = route.method.rawValue == (body.isEmpty ? "GET" : "POST") ? "" : " -X \(route.method.rawValue)"
        return "curl\(method)\(body) 'localhost:8000\(route.path)'"
    }

    /// By the schema of a body.
    private static let examples = [
        "Submission": #"{"task_type": "echo", "payload": {"order": 7}}"#,
        "Batch": #"[{"task_type": "echo"}, {"task_type": "echo"}]"#, "Change": #"{"priority": 9}"#,
        "LetterFilter": #"{"queue": "default"}"#, "QueueChange": #"{"rate_limit": 5}"#,
        "Workflow": #"{"chain": [{"task_type": "echo"}, {"task_type": "echo"}]}"#,
        "ScheduleDraft": #"{"interval": 60, "task": {"task_type": "echo"}}"#,
        "NewSubscription": ##"{"topic": "orders.#", "task": {"task_type": "echo"}}"##,
        "TokenDraft": #"{"scopes": ["submit"]}"#, "Message": #"{"payload": {"order": 7}}"#,
    ]

    private static func section(of schema: JSONValue, _ name: String) -> String {
        var html = "<details>\n<summary><code>\(name)</code></summary>\n"
        guard case .object(let properties) = schema["properties"] else {
            return html + "<p id=\"schema-\(name)\">\(type(of: schema))</p>\n</details>\n"
        }
        let required: Set<JSONValue> = if case .array(let names) = schema["required"] { Set(names) } else { [] }
        html += "<table id=\"schema-\(name)\">\n"
        for (key, property) in properties.sorted(by: { $0.key < $1.key }) {
            let words = if case .string(let text) = property["description"] { escaped(text) } else { "" }
            html += "<tr><td><code>\(escaped(key))</code>\(required.contains(.string(key)) ? " *" : "")</td>"
            html += "<td>\(type(of: property))</td><td>\(words)</td></tr>\n"
        }
        return html + "</table>\n</details>\n"
    }

    /// In words: `integer, 1 to 10`.
    private static func type(of schema: JSONValue) -> String {
        if case .string(let reference) = schema["$ref"] {
            return link(String(reference.split(separator: "/").last ?? ""))
        }
        for key in ["anyOf", "oneOf"] {
            if case .array(let kinds) = schema[key] { return kinds.map(type).joined(separator: " or ") }
        }
        if case .array(let values) = schema["enum"] { return values.map(text).joined(separator: ", ") }
        if let items = schema["items"] { return "list of \(type(of: items))" }
        var words = (schema["format"] ?? schema["type"]).map(text) ?? "any JSON"
        if let least = schema["minimum"], let most = schema["maximum"] { words += ", \(text(least)) to \(text(most))" }
        return words
    }

    private static func text(_ value: JSONValue) -> String {
        switch value {
        case .string(let text): escaped(text)
        case .array(let values): values.map(text).joined(separator: " or ")
        default: escaped(String(decoding: JSONWriter.bytes(of: value), as: UTF8.self))
        }
    }

    private static func link(_ schema: String) -> String { "<a href=\"#schema-\(schema)\">\(schema)</a>" }

    private static func page(title: String, body: String) -> String {
        """
        <!doctype html>
        <html lang="en">
        <head>
        <meta charset="utf-8">
        <meta name="viewport" content="width=device-width">
        <title>\(title)</title>
        <style>
        :root { color-scheme: light dark; font: 14px/1.5 system-ui, sans-serif; --line: light-dark(#E0E4E9, #2A323C);
          --second: light-dark(#525C69, #A4AFBD); --link: light-dark(#1B4FC4, #8AB4FF); }
        body { display: grid; grid-template-columns: 180px minmax(0, 1fr); gap: 32px; max-width: 1200px; margin: 0 auto;
          padding: 24px; background: light-dark(#F5F6F8, #0E1217); color: light-dark(#161B22, #E8ECF1); }
        nav { position: sticky; top: 24px; align-self: start; display: grid; gap: 4px; }
        a { color: var(--link); }
        nav a { text-decoration: none; }
        .home { font-size: 20px; font-weight: 600; }
        h1 { margin: 0; font-size: 28px; line-height: 1.2; }
        h2 { margin: 32px 0 8px; font-size: 20px; }
        nav a:not(.home)::first-letter, h2::first-letter { text-transform: uppercase; }
        code, pre { font-family: ui-monospace, monospace; overflow-wrap: anywhere; }
        details { background: light-dark(#FFFFFF, #171C23); border: 1px solid var(--line); margin-top: -1px; padding: 0 16px; }
        summary { padding: 8px 0; cursor: pointer; }
        summary b { display: inline-block; min-width: 56px; font-size: 12px; }
        summary span { margin-left: 8px; color: var(--second); }
        pre { margin: 4px 0 12px; padding: 12px; border-radius: 6px; background: light-dark(#F0F2F5, #212832);
          white-space: pre-wrap; }
        table { border-collapse: collapse; width: 100%; margin-bottom: 12px; }
        td { border-top: 1px solid var(--line); padding: 6px 16px 6px 0; vertical-align: top; overflow-wrap: anywhere; }
        :target { outline: 2px solid var(--link); }
        @media (max-width: 720px) { body { grid-template-columns: minmax(0, 1fr); padding: 12px; } nav { position: static;
          grid-template-columns: repeat(3, 1fr); } summary span { display: block; margin: 0; } }
        </style>
        </head>
        <body>
        \(body)
        </body>
        </html>
        """
    }

    private static func escaped(_ text: String) -> String {
        text.reduce(into: "") { html, character in
            switch character {
            case "&": html += "&amp;"
            case "<": html += "&lt;"
            case ">": html += "&gt;"
            case "\"": html += "&quot;"
            default: html.append(character)
            }
        }
    }
}
