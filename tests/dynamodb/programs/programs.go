// The SDK for Go, which also verifies the checksum of each answer. main.py describes the environment.
package main

import (
	"context"
	"errors"
	"log"
	"os"
	"reflect"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb/types"
)

type item = map[string]types.AttributeValue

var table = aws.String("readings")

func must[T any](result T, err error) T {
	if err != nil {
		log.Panic(err)
	}
	return result
}

func expect(wanted, got any) {
	if !reflect.DeepEqual(wanted, got) {
		log.Panicf("expected %v, but got %v", wanted, got)
	}
}

func number(text string) types.AttributeValue {
	return &types.AttributeValueMemberN{Value: text}
}

func key(tick string) item {
	return item{"sensor": number("1"), "tick": number(tick)}
}

func createTable(ctx context.Context, client *dynamodb.Client) {
	must(client.CreateTable(ctx, &dynamodb.CreateTableInput{
		TableName:   table,
		BillingMode: types.BillingModePayPerRequest,
		AttributeDefinitions: []types.AttributeDefinition{
			{AttributeName: aws.String("sensor"), AttributeType: types.ScalarAttributeTypeN},
			{AttributeName: aws.String("tick"), AttributeType: types.ScalarAttributeTypeN},
		},
		KeySchema: []types.KeySchemaElement{
			{AttributeName: aws.String("sensor"), KeyType: types.KeyTypeHash},
			{AttributeName: aws.String("tick"), KeyType: types.KeyTypeRange},
		},
	}))
	waiter := dynamodb.NewTableExistsWaiter(client)
	described := must(waiter.WaitForOutput(ctx, &dynamodb.DescribeTableInput{TableName: table}, time.Minute))
	expect(true, time.Since(*described.Table.CreationDateTime).Abs() < time.Hour)
}

func main() {
	ctx := context.Background()
	client := dynamodb.New(dynamodb.Options{
		BaseEndpoint: aws.String(os.Getenv("ENDPOINT")),
		Region:       os.Getenv("AWS_REGION"),
		Credentials: aws.CredentialsProviderFunc(func(context.Context) (aws.Credentials, error) {
			return aws.Credentials{AccessKeyID: "fake", SecretAccessKey: "fake"}, nil
		}),
	})
	createTable(ctx, client)
	for _, tick := range []string{"10", "-1", "9"} {
		must(client.PutItem(ctx, &dynamodb.PutItemInput{TableName: table, Item: key(tick)}))
	}

	var found []item
	pages := dynamodb.NewQueryPaginator(client, &dynamodb.QueryInput{
		TableName:                 table,
		KeyConditionExpression:    aws.String("sensor = :s"),
		ExpressionAttributeValues: item{":s": number("1")},
		Limit:                     aws.Int32(2),
	})
	for pages.HasMorePages() {
		found = append(found, must(pages.NextPage(ctx)).Items...)
	}
	expect([]item{key("-1"), key("9"), key("10")}, found)

	update := &dynamodb.UpdateItemInput{
		TableName:                           table,
		Key:                                 key("9"),
		UpdateExpression:                    aws.String("SET heat = :h"),
		ConditionExpression:                 aws.String("attribute_not_exists(heat)"),
		ExpressionAttributeValues:           item{":h": number("21.50")},
		ReturnValuesOnConditionCheckFailure: types.ReturnValuesOnConditionCheckFailureAllOld,
	}
	must(client.UpdateItem(ctx, update))
	_, err := client.UpdateItem(ctx, update)
	var failed *types.ConditionalCheckFailedException
	expect(true, errors.As(err, &failed))
	expect(number("21.5"), failed.Item["heat"])

	must(client.DeleteTable(ctx, &dynamodb.DeleteTableInput{TableName: table}))
	_, err = client.GetItem(ctx, &dynamodb.GetItemInput{TableName: table, Key: key("9")})
	var missing *types.ResourceNotFoundException
	expect(true, errors.As(err, &missing))
}
