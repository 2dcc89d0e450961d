// A web service with background jobs. Each copy embeds a node, and the copies form the cluster.
// EmbeddedNode.md in the manual shows how to start three.
import Apus
import ApusNode
import Foundation
import Hummingbird

struct Order: TaskParameters {
    static let taskType = "order"

    struct Output: Codable, ResponseEncodable {
        var receipt: String
    }

    var item: String
}

struct Accepted: ResponseEncodable {
    var id: String
}

/// If a copy dies, another one continues the order after its last completed step.
func fulfill(_ order: Order, context: TaskContext) async throws -> Order.Output {
    let receipt = try await context.step("charge") {
        context.logger.info("charging", metadata: ["item": "\(order.item)"])
        // A real shop would call its payment provider here, with `context.stepKey` as the idempotency key.
        try await Task.sleep(for: .seconds(1))
        return UUID().uuidString
    }
    try await context.step("ship") { context.logger.info("shipping", metadata: ["receipt": "\(receipt)"]) }
    return Order.Output(receipt: receipt)
}

func makeRouter(client: Client) -> Router<BasicRequestContext> {
    let router = Router()
    router.post("orders") { request, context in
        let order = try await request.decode(as: Order.self, context: context)
        let task = try await withHTTPErrors { try await client.submit(order) }
        return EditedResponse(status: .accepted, response: Accepted(id: task.id))
    }
    router.get("orders/:id") { _, context in
        let task = client.task(Order.self, id: try context.parameters.require("id"))
        return try await withHTTPErrors { try await task.result(timeout: .seconds(10)) }
    }
    return router
}

func withHTTPErrors<Value>(_ operation: () async throws -> Value) async throws -> Value {
    do {
        return try await operation()
    } catch let error as Refused {
        throw HTTPError(error.status == 0 ? .badRequest : .init(code: error.status), message: error.detail)
    } catch is Unavailable {
        throw HTTPError(.serviceUnavailable, message: "orders are unavailable; try again")
    } catch is WaitTimedOut {
        throw HTTPError(.gatewayTimeout, message: "the order is still being processed; ask again")
    }
}

@main struct Shop {
    static func main() async throws {
        var handlers = Handlers()
        handlers.add(Order.self) { try await fulfill($0, context: $1) }
        let node = try Node(.fromEnvironment(), handlers: handlers)

        var client = node.client
        client.timeout = .seconds(5)
        let port = Environment().get("PORT", as: Int.self) ?? 8080
        var app = Application(router: makeRouter(client: client), configuration: .init(address: .hostname(port: port)))
        // On SIGTERM, the web server stops first. The node then finishes its running jobs and hands the others over.
        app.addServices(node)
        try await app.runService()
    }
}
