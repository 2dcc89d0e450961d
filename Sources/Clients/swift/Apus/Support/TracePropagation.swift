import Tracing

/// Propagates a submission's trace context to the task's handler. The context travels in the `traceparent` request
/// header, and then in the task's metadata, where the node stores it.
package enum TracePropagation {
    private struct DictionaryCarrier: Injector, Extractor {
        func inject(_ value: String, forKey key: String, into carrier: inout [String: String]) { carrier[key] = value }
        func extract(key: String, from carrier: [String: String]) -> String? { carrier[key] }
    }

    /// The request headers that carry the current span's context. Empty if no tracer is installed.
    package static var headers: [String: String] {
        guard let context = InstrumentationContext.current else { return [:] }
        var headers: [String: String] = [:]
        InstrumentationSystem.instrument.inject(context, into: &headers, using: DictionaryCarrier())
        return headers
    }

    /// Runs a submission request inside a producer span.
    static func withSubmitSpan<Value>(taskType: String, _ request: () async throws -> Value) async throws -> Value {
        try await withSpan("submit \(taskType)", ofKind: .producer) { span in
            setMessagingAttributes(on: span, operation: "send", taskType: taskType)
            return try await request()
        }
    }

    /// Runs an attempt's handler inside a consumer span.
    static func withHandlerSpan(for task: ReceivedTask, _ handler: () async -> HandlerOutcome) async -> HandlerOutcome {
        var context = InstrumentationContext.topLevel
        InstrumentationSystem.instrument.extract(task.metadata, into: &context, using: DictionaryCarrier())
        return await withSpan("process \(task.taskType)", context: context, ofKind: .consumer) { span in
            setMessagingAttributes(on: span, operation: "process", taskType: task.taskType)
            span.attributes["messaging.message.id"] = task.id
            span.attributes["apus.queue"] = task.queue
            span.attributes["apus.attempt"] = task.attempt
            let outcome = await handler()
            if case .failed(let type, let message, _, _, _) = outcome {
                span.attributes["error.type"] = type
                span.setStatus(SpanStatus(code: .error, message: message))
            }
            return outcome
        }
    }

    /// Sets the attributes defined by OpenTelemetry's semantic conventions for messaging.
    private static func setMessagingAttributes(on span: any Span, operation: String, taskType: String) {
        span.attributes["messaging.system"] = "apus"
        span.attributes["messaging.operation.type"] = operation
        span.attributes["messaging.destination.name"] = taskType
    }
}
