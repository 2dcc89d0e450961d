import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusViews
import HTTPTypes
import Testing

@testable import ApusHTTPAPI

/// Returns the ways in which `value` violates `schema`. Supports only the JSON Schema subset that the OpenAPI document
/// uses. If a schema has a type and lists properties, every member of the object must be among them.
private func violations(_ value: JSONValue, _ schema: JSONValue, at path: String = "") -> [String] {
    if case .string(let reference) = schema["$ref"] {
        let name = String(reference.split(separator: "/").last ?? "")
        guard let target = Schemas.all[name] else { return ["\(path): no schema \(name)"] }
        return violations(value, target, at: path)
    }
    for key in ["anyOf", "oneOf"] {
        guard case .array(let choices) = schema[key] else { continue }
        let fits = choices.contains { violations(value, $0, at: path).isEmpty }
        if !fits { return ["\(path): fits no choice"] }
    }
    var found: [String] = []
    if case .array(let parts) = schema["allOf"] { found += parts.flatMap { violations(value, $0, at: path) } }
    if let type = schema["type"] {
        let types: [JSONValue] = if case .array(let types) = type { types } else { [type] }
        if !types.contains(where: { isType(value, $0) }) { found.append("\(path): is not \(types)") }
    }
    if case .array(let allowedValues) = schema["enum"], case .string = value, !allowedValues.contains(value) {
        found.append("\(path): \(value) is not in the enumeration")
    }
    if case .array(let elements) = value, let items = schema["items"] {
        for (index, element) in elements.enumerated() { found += violations(element, items, at: "\(path)/\(index)") }
    }
    guard case .object(let members) = value else { return found }
    if case .array(let required) = schema["required"] {
        for case .string(let key) in required where members[key] == nil { found.append("\(path)/\(key): is missing") }
    }
    guard case .object(let properties) = schema["properties"] else { return found }
    for (key, member) in members {
        guard let property = properties[key] else {
            if schema["type"] != nil { found.append("\(path)/\(key): is not described") }
            continue
        }
        found += violations(member, property, at: "\(path)/\(key)")
    }
    return found
}

private func isType(_ value: JSONValue, _ type: JSONValue) -> Bool {
    switch (value, type) {
    case (.null, "null"), (.bool, "boolean"), (.integer, "integer"), (.integer, "number"), (.number, "number"),
        (.string, "string"), (.array, "array"), (.object, "object"):
        true
    default: false
    }
}

@Suite struct OpenAPITests {
    let api: RouteHarness

    init() {
        api = RouteHarness()
        api.service.update { state in
            state.lookups[Samples.id] = .found(Samples.task)
            state.cancelOutcomes[Samples.id] = .success(.requested(Samples.task))
            state.changeOutcomes[Samples.id] = .success(.applied(Samples.task))
            state.diagnosis = .success(Samples.diagnosis)
            state.schedules["nightly"] = Samples.schedule()
            state.workflow = .success(Samples.workflow)
            state.leaseResponse = .tasks([Samples.leased], stopped: [StoppedLease(Samples.lease, .cancelled)])
            state.page = TaskPage(tasks: [Samples.task], next: Samples.id, missing: [])
        }
    }

    private func document() async throws -> JSONValue { try await servedOpenAPIDocument.value }

    private func operations(_ document: JSONValue) throws -> [(path: String, method: String, operation: JSONValue)] {
        guard case .object(let paths) = document["paths"] else { return [] }
        return paths.flatMap { path, item -> [(String, String, JSONValue)] in
            guard case .object(let operations) = item else { return [] }
            return operations.map { (path, $0.key, $0.value) }
        }.sorted { ($0.0, $0.1) < ($1.0, $1.1) }
    }

    @Test func everyResponseMatchesItsSchema() async throws {
        let operations = try operations(try await document())
        #expect(operations.count == Route.all.reduce(0) { $0 + 1 + $1.aliases.count })
        // The event stream needs a real connection (see `EventStreamTests`), and a file download needs a node that
        // stores the file.
        for (path, name, operation) in operations where path != "/api/events" && path != "/api/files/{id}" {
            let target = path.replacing("{id}", with: Samples.id.description).replacing("{queue}", with: "mail")
                .replacing("{topic}", with: "orders.paid").replacing("{subscription}", with: "audit")
                .replacing("{schedule}", with: "nightly").replacing("{lease}", with: Samples.lease.description)
                .replacing("{type}", with: "resize").replacing("{node}", with: "node-2")
                .replacing("{file}", with: "app.js").replacing("{app}", with: "shop")
                .replacing("{retry}", with: "5f3a-37").replacing("{signal}", with: "paid")
                .replacing("{name}", with: name == "post" ? "mailer" : "operator")
            let method = try #require(HTTPRequest.Method(rawValue: name.uppercased()))
            // The response to a purge does not include the task.
            let isPurge = path.hasSuffix("purge")
            api.service.update { state in
                state.changeOutcomes[Samples.id] = .success(.applied(isPurge ? nil : Samples.task))
                state.settings?.subscriptions = [Self.subscription].compactMap(\.self)
                state.settings?.apps = [Self.app]
                state.settings?.tokens = [Self.token]
                // Otherwise the last admin token cannot be revoked.
                state.settings?.requiresTokens = false
                // The scaling route fails if any node is unreachable.
                state.workers = Samples.workers.filter(\.isReachable)
            }
            if path.hasSuffix("redrive") {
                var sqs = SQSQueueSettings(name: "mail", generation: 1, createdAt: Samples.id.createdAt)
                sqs.attributes["RedrivePolicy"] = #"{"deadLetterTargetArn": "arn:mail", "maxReceiveCount": 1}"#
                _ = await api.service.changeSettings(.queue("mail", [.sqs(.create(sqs))]))
            }
            let body = Self.sampleBody(operation["requestBody"]?["content"]?["application/json"]?["schema"])
            // Bulk cancel requires a filter or `all=true`.
            let query =
                method == .delete && path.hasSuffix("/tasks")
                ? "?all=true" : path == "/api/results" ? "?ids=\(Samples.id)" : ""
            let actual = try await api(method, target + query, body: body)
            let response = try #require(
                operation["responses"]?[String(actual.status)], "\(name) \(path): \(actual.status)")
            #expect(actual.status < 300)
            if actual.status == 204 {
                #expect(actual.body.isEmpty && response["content"] == nil)
                // Restore the deleted schedule for the remaining operations.
                api.service.update { $0.schedules["nightly"] = Samples.schedule() }
                continue
            }
            guard let schema = response["content"]?["application/json"]?["schema"] else {
                let type = try #require(actual.headers[.contentType]?.split(separator: ";").first)
                #expect(response["content"]?[String(type)] != nil, "\(name) \(path)")
                continue
            }
            let found = violations(try actual.decoded(as: JSONValue.self), schema)
            #expect(found == [], "\(name) \(path)")
        }
    }

    private static let subscription = TopicPattern("orders.*").map {
        Subscription(name: "audit", pattern: $0, task: Array(#"{"task_type":"echo"}"#.utf8))
    }

    private static let token = APITokenSettings(
        name: "operator", digest: Array(repeating: 1, count: 32), scopes: .admin, createdAt: Samples.time)

    private static let app = AppSettings(
        name: "shop", types: [.init(name: "resize", defaults: Array(#"{"timeout":7}"#.utf8))],
        queues: [.init(name: "images", fields: [.concurrency(4)])], schedules: [.init(name: "nightly", version: 2)])

    private static func sampleBody(_ schema: JSONValue?) -> String? {
        guard case .string(let reference) = schema?["$ref"] else { return nil }
        switch reference.split(separator: "/").last {
        case "Batch": return #"[{"type":"a"},{}]"#
        case "MoreTasks": return #"{"tasks":[{"ref":"z","task_type":"echo","depends_on":["a"]}]}"#
        case "Workflow":
            return #"{"tasks":[{"ref":"a","task_type":"echo"}],"always":{"task_type":"noop"}}"#
        case "Change": return #"{"priority":"low","run_at":null}"#
        case "ScheduleDraft": return #"{"cron":"@daily","task":{"task_type":"echo"}}"#
        case "AppDraft":
            return #"{"types":{"a":{"priority":"low"}},"queues":{"mail":{"weight":2}},"schedules":{}}"#
        case "QueueChange": return #"{"paused":true,"weight":2}"#
        case "NewSubscription": return #"{"topic":"a.#","task":{"task_type":"echo"}}"#
        case "Message": return #"{"payload":1}"#
        case "LeaseRequest": return #"{"worker":"w","task_types":["a"]}"#
        case "LeaseOutcomes": return #"[{"lease":"\#(Samples.lease)","result":1}]"#
        case "LeaseResult": return #"{"result":[1]}"#
        case "LeaseWait": return #"{"seconds":5,"signals":["paid"]}"#
        case "TaskRetry": return #"{"payload":1}"#
        case "WorkflowRetry": return #"{"tasks":{"a":{"payload":1}}}"#
        case "LeaseError": return #"{"message":"m"}"#
        case "LeaseExtension": return #"{"lease_seconds":10}"#
        case "LeaseProgress": return #"{"progress":0.5,"checkpoint":{"row":7}}"#
        case "TaskTypeChange":
            return #"{"endpoint":"https://e.org/t","breaker":{"failures":3},"concurrency_per_node":2}"#
        case "TokenDraft": return #"{"scopes":["submit"],"queues":["mail.*"],"rate":5,"expires_in":60}"#
        case "LogLevel": return #"{"level":"debug","for":60}"#
        case "LetterFilter": return #"{"queue":"mail","age":60}"#
        default: return #"{"type":"a"}"#
        }
    }

    @Test func everyOperationIsInADeclaredSection() async throws {
        let document = try await document()
        guard case .array(let tags)? = document["tags"] else { return #expect(Bool(false), "the document has no tags") }
        let declared = Set(tags.compactMap { $0["name"] }.map { JSONValue.array([$0]) })
        let used = try operations(document).map { $0.operation["tags"] ?? JSONValue.null }
        #expect(Set(used) == declared)
        // A route with an unknown prefix falls into this section.
        let paths = Route.all.filter { $0.section == .documentation }.map(\.path)
        #expect(paths.filter { $0.hasPrefix("/api/") }.isEmpty)
    }

    @Test func aDeprecatedRouteStaysListedUnderItsOperationID() async throws {
        let paths = try await document()["paths"]
        let old = try #require(paths?["/api/tasks/ended"]?["get"])
        #expect(old["deprecated"] == JSONValue.bool(true))
        #expect(old["operationId"] == JSONValue.string("listEndedTasks"))
        let new = try #require(paths?["/api/archive"]?["get"])
        #expect(new["deprecated"].map { _ in true } != true)
        #expect(new["parameters"] == old["parameters"])
    }

    @Test func problemResponsesMatchTheirSchema() async throws {
        let problem: JSONValue = Schemas.reference(toSchema: "Problem")
        for actual in [
            try await api.submit("{"), try await api.submit(#"{"priority":0}"#), try await api(.get, "/none"),
            try await api(.put, "/tasks"), try await api(.get, "/tasks/01900000-0000-7000-8000-000000000002"),
        ] {
            #expect(violations(try actual.decoded(as: JSONValue.self), problem) == [])
        }
    }

    /// Every `type` must be a string or an array of strings.
    @Test func schemaTypesAreStrings() async throws {
        func wrongTypes(_ value: JSONValue, at path: String) -> [String] {
            switch value {
            case .object(let members):
                return members.flatMap { key, value -> [String] in
                    var wrong = wrongTypes(value, at: "\(path)/\(key)")
                    if key == "type", case .array(let types) = value,
                        types.contains(where: { if case .string = $0 { false } else { true } })
                    {
                        wrong.append("\(path)/type")
                    }
                    return wrong
                }
            case .array(let elements): return elements.flatMap { wrongTypes($0, at: path) }
            default: return []
            }
        }
        #expect(wrongTypes(try await document(), at: "") == [])
    }

    @Test func referencesResolveAndOperationIDsAreUnique() async throws {
        let document = try await document()
        func references(_ value: JSONValue) -> [String] {
            switch value {
            case .object(let members):
                members.flatMap { key, value -> [String] in
                    if key == "$ref", case .string(let text) = value { [text] } else { references(value) }
                }
            case .array(let elements): elements.flatMap(references)
            default: []
            }
        }
        for reference in Set(references(document)) {
            let name = String(reference.split(separator: "/").last ?? "")
            #expect(reference == "#/components/schemas/\(name)")
            #expect(document["components"]?["schemas"]?[name] != nil)
        }
        let ids = try operations(document).compactMap { $0.operation["operationId"] }
        #expect(Set(ids).count == ids.count)
    }
}
