import ApusPrimitives
import ApusViews

// What apps say of their types of tasks, queues and schedules.

extension ByteWriter {
    mutating func appSettings(_ value: AppSettings) {
        string(value.name)
        declared(value.types, value.queues)
        array(value.schedules) { writer, schedule in
            writer.string(schedule.name)
            writer.uint64(schedule.version)
        }
        endFields()
    }

    mutating func appDeclaration(_ value: AppDeclaration) {
        string(value.name)
        declared(value.types, value.queues)
        array(value.schedules) { $0.scheduleSettings($1) }
        endFields()
    }

    private mutating func declared(_ types: [AppSettings.TaskType], _ queues: [AppSettings.Queue]) {
        array(types) { writer, type in
            writer.string(type.name)
            writer.byteString(type.defaults)
        }
        array(queues) { writer, queue in
            writer.string(queue.name)
            writer.array(queue.fields) { $0.queueField($1) }
        }
    }
}

extension ByteReader {
    mutating func appSettings() throws(WireError) -> AppSettings {
        let app = AppSettings(
            name: try settingName("app"), types: try declaredTypes(), queues: try declaredQueues(),
            schedules: try array(upTo: Limits.declaredParts, "schedules") { (reader) throws(WireError) in
                AppSettings.Schedule(name: try reader.settingName("schedule"), version: try reader.uint64())
            })
        try skipFields()
        return app
    }

    mutating func appDeclaration() throws(WireError) -> AppDeclaration {
        let declaration = AppDeclaration(
            name: try settingName("app"), types: try declaredTypes(), queues: try declaredQueues(),
            schedules: try array(upTo: Limits.declaredParts, "schedules") { (reader) throws(WireError) in
                try reader.scheduleSettings()
            })
        try skipFields()
        return declaration
    }

    private mutating func declaredTypes() throws(WireError) -> [AppSettings.TaskType] {
        try array(upTo: Limits.declaredParts, "types") { (reader) throws(WireError) in
            AppSettings.TaskType(
                name: try reader.taskType(),
                defaults: try reader.byteString(upTo: Limits.typeDefaultsBytes, "defaults of a type"))
        }
    }

    private mutating func declaredQueues() throws(WireError) -> [AppSettings.Queue] {
        try array(upTo: Limits.declaredParts, "queues") { (reader) throws(WireError) in
            AppSettings.Queue(
                name: try reader.settingName("queue"),
                fields: try reader.array(upTo: Limits.fieldsPerChange, "settings") { (reader) throws(WireError) in
                    try reader.queueField()
                })
        }
    }
}
