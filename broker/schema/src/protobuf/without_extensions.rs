//! The format `ignore_extensions`: a file without extensions and custom options, except Confluent's.

use super::syntax::{Field, File, Message, Setting, Shape};

pub(super) fn of(mut file: File) -> File {
    strip_message(&mut file.top);
    for service in &mut file.services {
        strip_options(&mut service.options);
        for method in &mut service.methods {
            strip_options(&mut method.options);
        }
    }
    file
}

fn strip_message(message: &mut Message) {
    message.extends.clear();
    message.extension_ranges.clear();
    strip_options(&mut message.options);
    message.fields.iter_mut().for_each(strip_field);
    for oneof in &mut message.oneofs {
        strip_options(&mut oneof.options);
        oneof.fields.iter_mut().for_each(strip_field);
    }
    for enumeration in &mut message.enums {
        strip_options(&mut enumeration.options);
        for constant in &mut enumeration.constants {
            strip_options(&mut constant.options);
        }
    }
    message.messages.iter_mut().for_each(strip_message);
}

fn strip_field(field: &mut Field) {
    strip_options(&mut field.options);
    if let Shape::Group(group) = &mut field.shape {
        strip_message(group);
    }
}

fn strip_options(options: &mut Vec<Setting>) {
    options.retain(|option| !option.key.is_extension || option.key.is_confluent());
}
