import ApusPrimitives

/// The payload of a webhook delivery: the URL and the body of a Standard Webhooks message
/// (https://www.standardwebhooks.com), which describes a task's outcome with the field names of the HTTP API:
///
///     {"url": "https://...", "message": {"type": "task.completed", "timestamp": "...", "data": {"id": "...", ...}}}
///
/// Every attempt sends `message` byte for byte.
struct CallbackMessage {
    private(set) var bytes: [UInt8] = []

    /// Encodes the message for a finished task.
    init(of record: TaskRecord, to url: String) {
        let spec = record.spec
        bytes += "{\"url\":".utf8
        writeJSONString(url)
        bytes += ",\"message\":{\"type\":".utf8
        writeJSONString("\(spec.kind == .workflow ? "workflow" : "task").\(record.status.name)")
        writeJSONMember("timestamp", value: record.finishedAt)
        bytes += ",\"data\":{\"id\":".utf8
        writeJSONString(record.id.description)
        writeJSONMember("task_type", value: spec.type)
        writeJSONMember("queue", value: spec.queue)
        writeJSONMember("status", value: record.status.name)
        bytes += ",\"run\":\(record.run),\"attempts\":\(record.startedAttempts)".utf8
        writeJSONMember("created_at", value: record.id.createdAt)
        if let start = record.startedAt { writeJSONMember("started_at", value: start) }
        writeJSONMember("finished_at", value: record.finishedAt)
        if let worker = record.worker { writeJSONMember("worker", value: worker.rawValue) }
        if let part = spec.workflow, part.workflow != record.id {
            writeJSONMember("workflow", value: part.workflow.description)
        }
        if !spec.metadata.isEmpty {
            bytes += ",\"metadata\":{".utf8
            for (position, label) in spec.metadata.enumerated() {
                if position > 0 { bytes.append(UInt8(ascii: ",")) }
                writeJSONString(label.key)
                bytes.append(UInt8(ascii: ":"))
                writeJSONString(label.value)
            }
            bytes.append(UInt8(ascii: "}"))
        }
        writeOutcome(record)
        bytes += "}}}".utf8
    }

    private mutating func writeOutcome(_ record: TaskRecord) {
        if let result = record.result {
            bytes += ",\"result_bytes\":\(result.byteCount)".utf8
            if let inline = result.inline, inline.count <= Limits.webhookResultBytes {
                bytes += ",\"result\":".utf8 + inline
            }
        }
        guard record.status != .completed, let failure = record.failure else { return }
        bytes += ",\"error\":{\"type\":".utf8
        writeJSONString(failure.type)
        writeJSONMember("message", value: failure.message)
        bytes += ",\"retryable\":\(failure.isRetryable)}".utf8
    }

    private mutating func writeJSONMember(_ name: String, value: String) {
        bytes += ",\"\(name)\":".utf8
        writeJSONString(value)
    }

    private mutating func writeJSONMember(_ name: String, value: Timestamp?) {
        guard let value else { return }
        writeJSONMember(name, value: value.rfc3339)
    }

    private mutating func writeJSONString(_ text: String) {
        bytes.append(UInt8(ascii: "\""))
        for byte in text.utf8 {
            switch byte {
            case UInt8(ascii: "\""), UInt8(ascii: "\\"):
                bytes.append(UInt8(ascii: "\\"))
                bytes.append(byte)
            case 0..<0x20: bytes += "\\u00\(byte < 0x10 ? "0" : "")\(String(byte, radix: 16))".utf8
            default: bytes.append(byte)
            }
        }
        bytes.append(UInt8(ascii: "\""))
    }
}
