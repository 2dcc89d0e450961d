import ApusPrimitives
import ApusService
import ApusTaskLedger
import HTTPTypes

extension HTTPField.Name {
    static let apusDeclared = fromLiteral("Apus-Declared")
}

extension API {
    /// Registers the task types in a header such as `Apus-Declared: resize, "3d view"`, so that the cluster accepts
    /// them before any worker has served them. With the parameter `handler`, a type also replaces the built-in type of
    /// that name. Listing it does not suffice, because released clients list the built-in types that they submit.
    ///
    /// Call this method after validating the rest of the request, so that a rejected request registers no types.
    func registerDeclaredTaskTypes(in request: APIRequest) async throws {
        let (types, handled) = try Self.declaredTaskTypes(in: request.headers)
        try requireTokenAllows(taskTypes: types)
        if !handled.isEmpty, await !service.taskTypes.replaceBuiltinHandlers(ofTypes: handled) {
            throw Problem.tooManyTypes
        }
        if !types.isEmpty, await !service.taskTypes.declareTaskTypes(types) { throw Problem.tooManyTypes }
    }

    private static func declaredTaskTypes(in headers: HTTPFields) throws(Problem) -> (all: [String], handled: [String])
    {
        var (types, handled): ([String], [String]) = ([], [])
        for (value, parameters) in try StructuredField.parseList(header: .apusDeclared, in: headers) ?? [] {
            guard case .text(let type) = value, (1...Limits.nameBytes).contains(type.utf8.count),
                !type.hasPrefix(TaskSpec.reservedTypePrefix)
            else {
                throw .malformedHeader(
                    .apusDeclared,
                    detail: "must list task types of 1 to \(Limits.nameBytes) bytes that do not "
                        + "start with \"\(TaskSpec.reservedTypePrefix)\", as in resize, \"3d view\""
                )
            }
            types.append(type)
            if parameters.contains("handler") { handled.append(type) }
        }
        guard types.count <= Limits.workerTypes else {
            throw .malformedHeader(
                .apusDeclared, detail: "must list at most \(Limits.workerTypes) task types, got \(types.count)")
        }
        return (types, handled)
    }
}

extension Problem {
    static let tooManyTypes = Problem(
        .tooManyTaskTypes,
        "the cluster has reached its limit of \(Limits.workerTypes) task types; remove one with "
            + "DELETE /api/task-types/NAME (types are also removed after 30 days without a worker)")

    /// Returns the error message for a submission with unknown task types. The message must contain the text
    /// "Apus-Declared". Released Python clients search for that text. Without it, they assume that the node runs an
    /// older version and append advice meant for that version.
    ///
    /// - Parameter suggestedType: A known type with a similar name, or nil if there is none.
    static func unknownTypesMessage(_ types: [String], suggestedType: String?) -> String {
        guard !types.contains(TaskSpec.backupType) else {
            return
                "task type \(TaskSpec.backupType) is only allowed in a schedule; to create a backup now, use GET /api/export"
        }
        let names = types.map { quoted($0) }.joined(separator: ", ")
        let advice = "a new type, start a worker for it first or list it in the Apus-Declared header"
        return "unknown task \(types.count == 1 ? "type" : "types") \(names); "
            + (suggestedType.map { "did you mean \"\($0)\"? To submit \(advice)" } ?? "to submit \(advice)")
    }
}
